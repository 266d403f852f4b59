"""What the release of this interpreter writes for fixed values, in the formats that no lab of
`record.py` stores. Releases from f2279f30 on have them."""

import dataclasses
import importlib.util
import zlib

import msgspec

from weave_cli.launch import adoption, settings
from weave_cli.web import problems
from weave_cli.web.model import Problem
from weave_cni_shim.core.conflist import render
from weave_cni_shim.host.migration import SwitchedConflist
from weave_gossip.config import Config
from weave_gossip.kubernetes.identity import Identity
from weave_gossip.kubernetes.membership import Membership
from weave_installer.ranges import keeper
from weave_installer.ranges.choice import joined
from weave_ipam.codec import fence_book
from weave_ipam.core.values.documents import Registration
from weave_kubernetes.testing.api_server import FakeApiServer, node
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.subnets import network_of
from weave_npc.cluster import node_addresses
from weave_npc.core.growth import Growth, Reading
from weave_npc.core.names.lookups import Allowed, Lookup, Lookups
from weave_npc.core.pods.marks import Mark
from weave_npc.core.record.edges import Counts, Edge, Kind, Party
from weave_npc.core.record.periods import Covered, Period, Span
from weave_npc.domain_names.times_file import TimesFile
from weave_npc.pods import pod_space
from weave_npc.pods.marks_file import MarksFile
from weave_npc.record import answer_copies
from weave_npc.record.checkpoint import Checkpoint
from weave_npc.record.files import RecordFiles
from weave_router.features.migration import ranges
from weave_runtime.filesystem import cluster_ranges, live_settings
from weave_runtime.filesystem.journal import Journal
from weave_runtime.testing.store import FakeStore

MAPS = "/api/v1/namespaces/ns/configmaps"
PEER = PeerName(bytes.fromhex("020000000002"))
RANGES = Prefix.parse("10.32.0.0/12"), Prefix.parse("fd00::/64")
MARK = Mark(7, {("shop", "job", "uid-job"): (Prefix.parse("10.40.0.3"),)}, (1, 2), 6, (1, 3))
SETTINGS = live_settings.Settings({"egress": "shop/*=192.0.2.10", "staging": "admin"}, 7)
LOOKUP = Lookup(Prefix.parse("10.32.0.2"), "example.org", Prefix.parse("2001:db8::1"))
RECORDED_NAME = "uid-web", LOOKUP.name, str(LOOKUP.address), True
OLD_RANGES = Prefix.parse("10.244.0.0/16"), Prefix.parse("fd00:10::/56")
CLUSTER_RANGES = cluster_ranges.ClusterRanges(
    RANGES, (Prefix.parse("10.43.0.0/16"),), (("service-overlap", "Services are inside"),)
)
VARIABLES = {"KUBE_PEERS": "host2 host3", "WEAVE_PASSWORD": 'an "example" ü'}
SURVEY = adoption.Survey(
    {"10.33.1.1/24": adoption.Container("/run/netns/a", "ethwe", "/run/netns/a", "boot/4026")},
    ["10.32.1.1"],
    "172.17.0.1",
    is_removed=True,
)
REST = {
    "networks": [
        {
            "name": "shop",
            "id": "n1",
            "subnet": "10.33.1.0/24",
            "labels": {"team": "shop"},
            "members": [
                {"id": "c1", "name": "db", "address": "10.33.1.2", "settings": {"Aliases": ["sql"]}}
            ],
        }
    ],
    "names": [{"name": "printer.weave.local", "address": "192.0.2.7", "container": "weave:extern"}],
    "default_subnet": "10.32.0.0/16",
}
MESSAGES = {
    problems.TOPIC: problems.Published("0.2.0", (Problem("npc", "it waits"),)),
}

WEB = Party(Kind.POD, "shop", "web", "Deployment", (("app", "web"),))
SERVER = Party(Kind.OUTSIDE, address="192.0.2.7", domain="example.org")
EDGES = {Edge(WEB, SERVER, "egress", "TCP", 443, "10.96.0.7"): Counts(1000, 1, 2, 3, 4)}
COVERED = [Covered(900.5, 1100.5, ("shop",))]
CHECKPOINT = Checkpoint("f0", 1100.5, ("shop",), {"a": Growth({b"\x0a\xff": Reading(2, 7.5)})})


async def small_formats(folder):
    """`folder` is empty."""
    registered = fence_book.register(b"", [Registration(PEER, 1, "node-2")])
    return {
        "files": files(folder / "files"),
        "messages": {topic: msgspec.json.encode(each).decode() for topic, each in MESSAGES.items()},
        "record": record(folder / "record"),
        "network": network_of(RANGES),
        "ranges": {keeper.KEY: joined(RANGES), keeper.FORMER_KEY: joined(OLD_RANGES)},
        "returns": {fence_book.overflow_of(PEER): registered.hex()},
        **await of_kubernetes(folder),
        **await of_neighbours(folder),
        **of_preflight(folder / "preflight"),
    }


def of_preflight(folder):
    if not importlib.util.find_spec("weave_runtime.lifecycle.preflight"):
        return {}
    from weave_installer.ranges import objections
    from weave_model.problem import Problem, Severity
    from weave_runtime.filesystem import conflists
    from weave_runtime.problems import problem_file

    folder.mkdir()
    other = conflists.Conflist("10-a.conflist", "a", "ptp", conflists.Rank.BEFORE_OURS)
    conflists.write(folder, conflists.Conflists(others=(other,)))
    problem_file.write(folder, [Problem("gossip", "other-network", Severity.ERROR, "a", "B")])
    old = Prefix.parse("10.32.0.9")
    found = cluster_ranges.ClusterRanges(RANGES, reserved=(old,), old_pods=(("shop/web", old),))
    served = (("n1", Prefix.parse("10.32.0.7")),)
    cluster_ranges.write(folder, dataclasses.replace(found, served_pods=served))
    files = {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*.json")}
    heard = objections.Objections(("a",), ("10.32.0.0/12",), ("10.48.0.0/12",))
    return {"preflight": files | {objections.KEY: heard.encode().decode()}}


async def of_neighbours(folder):
    if not importlib.util.find_spec("weave_gossip.kubernetes.origin"):
        return {}
    from weave_gossip.kubernetes.origin import Origin

    (folder / "mounted").mkdir()
    (folder / "mounted/ca.crt").write_text("a certificate")
    store, config = FakeStore(), Config(kube_node="a", state_dir=folder)
    await Origin(None, store, config, None, account_dir=folder / "mounted").settle()
    return {
        "origin": {key: value.decode() for key, value in (await store.load()).items()},
        "conflist": render(mtu=0, chain=["portmap"]),
    }


def record(folder):
    """Unpacked, because versions of zlib differ in their bytes."""
    period = Period(covered=COVERED, notes=["a note"])
    period.ledger.edges |= EDGES
    RecordFiles(folder).save(Span(900, 300), period)
    return {path.name: zlib.decompress(path.read_bytes()).decode() for path in folder.iterdir()}


def files(folder):
    (folder / "gossip").mkdir(parents=True)
    (confs := folder.with_name("net.d")).mkdir()
    (confs / "10-flannel.conf").write_text('{"type":"flannel","name":"cbr0"}')
    SwitchedConflist(confs, folder, "{}", lambda: None, chain=tuple, begins=True)
    ranges.store(folder, OLD_RANGES)
    cluster_ranges.write(folder, CLUSTER_RANGES)
    settings.save(VARIABLES, folder / settings.FILE.name)
    settings.save(msgspec.to_builtins(SURVEY), folder / adoption.FILE.name)
    if hasattr(adoption, "REST_FILE"):
        rest = msgspec.convert(REST, adoption.Rest)
        settings.save(msgspec.to_builtins(rest), folder / adoption.REST_FILE.name)
    peer = node_addresses._Peer("b", "uid-b", ("10.99.0.2",), True, ("10.40.0.1",))
    (folder / node_addresses.CACHE).write_bytes(msgspec.json.encode({str(PEER): peer}))
    pod_space.save(folder / pod_space.CACHE, RANGES)
    marks = MarksFile(folder)
    marks.marks["b"] = MARK
    marks.save()
    live_settings.write(folder, SETTINGS)
    lookups = Lookups()
    lookups.adopt([Allowed(LOOKUP, is_open=True)], 90.5)
    TimesFile(folder, lookups).save()
    CHECKPOINT.save(folder)
    Journal(folder / answer_copies.NAME, "").save(
        [RECORDED_NAME], lambda: [RECORDED_NAME], tries_again=False
    )
    found = (path for path in folder.rglob("*") if path.is_file())
    return {str(path.relative_to(folder)): path.read_text() for path in found}


async def of_kubernetes(folder):
    store, of_identity = FakeStore(), FakeStore()
    async with FakeApiServer(folder).running() as server:
        other = node("b", "10.99.0.2")
        other["status"]["addresses"].append({"type": "ExternalIP", "address": "203.0.113.2"})
        await server.put("/api/v1/nodes/a", node("a", "127.0.0.1"))
        await server.put("/api/v1/nodes/b", other)
        await Membership(server.client(), "a", 6783, store).start()
        await server.put("/api/v1/namespaces/kube-system", {"metadata": {"uid": "uid-system"}})
        await Identity(server.client(), of_identity).start(30)
    return {
        "nodes": {key: value.decode() for key, value in (await store.load()).items()},
        "cluster": {key: value.decode() for key, value in (await of_identity.load()).items()},
    }
