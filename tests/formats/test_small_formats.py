"""The part `small` of the samples is read whole, and written alike."""

import json
import zlib
from types import SimpleNamespace

import msgspec
import pytest

from tests.formats import small_formats as given
from tests.formats.recorded import SAMPLES, each_sample
from weave_cli.launch import adoption, settings
from weave_cni_shim.core import other_entries
from weave_gossip.kubernetes.identity import Identity
from weave_gossip.kubernetes.membership import Membership
from weave_installer.ranges import keeper, objections
from weave_ipam.codec import fence_book
from weave_kubernetes.survey import prefixes
from weave_kubernetes.testing.api_server import FakeApiServer
from weave_model.prefix import Prefix
from weave_model.subnets import subnets_of
from weave_npc.cluster.node_addresses import NodeAddresses
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.domain_names import times_file
from weave_npc.pods import marks_file, pod_space
from weave_npc.record import answer_copies
from weave_npc.record.checkpoint import Checkpoint
from weave_npc.record.files import RecordFiles
from weave_policy.facts import Node
from weave_router.features.migration import ranges
from weave_runtime.filesystem import cluster_ranges, conflists, live_settings
from weave_runtime.filesystem.journal import Journal
from weave_runtime.problems import problem_file
from weave_runtime.rpc.coordination import Entry
from weave_runtime.testing.store import FakeStore

of_each_release = each_sample("small")


@pytest.fixture
def folder(sample, tmp_path):
    for name, text in sample["small"]["files"].items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path


async def test_newest_sample_is_written(tmp_path):
    *_, newest = (sample["small"] for sample in SAMPLES.values() if "small" in sample)

    assert await given.small_formats(tmp_path) == newest


@of_each_release
def test_conflist_tells_our_entries_from_those_of_others(sample):
    stored = json.loads(sample["small"].get("conflist", '{"plugins": [{"type": "portmap"}]}'))
    added = [{"type": "bandwidth"}] if "conflist" in sample["small"] else []

    assert other_entries.of_others(stored | {"plugins": stored["plugins"] + added}) == added


@of_each_release
def test_files_are_read(folder):
    assert ranges.load(folder) == given.OLD_RANGES
    assert cluster_ranges.read(folder) == given.CLUSTER_RANGES
    assert settings.load(folder / settings.FILE.name) == given.VARIABLES
    assert adoption.load(folder / adoption.FILE.name) == given.SURVEY
    if (rest := folder / adoption.REST_FILE.name).exists():
        assert msgspec.to_builtins(adoption._load(rest, adoption.Rest)) == given.REST


@of_each_release
def test_npc_knows_the_addresses_of_a_node_from_its_cache(folder):
    enforcement, config = Enforcement(), SimpleNamespace(state_dir=folder, kube_node="a")
    addresses = NodeAddresses(config, enforcement, lambda: None)

    addresses.load()
    addresses.put(Node("b", uid="uid-b"))

    [node] = enforcement.world.nodes.values()
    assert node.overlay == (Prefix.parse("10.40.0.1"),)
    assert node.other_addresses == (Prefix.parse("10.99.0.2"),)


@of_each_release
def test_npc_knows_the_pod_ranges_from_its_cache(folder):
    path = folder / pod_space.CACHE

    assert pod_space.load(path) == (given.RANGES if path.exists() else ())


@of_each_release
def test_npc_knows_the_versions_of_pods(folder):
    is_stored = (folder / marks_file.NAME).exists()

    assert marks_file.MarksFile(folder).marks.all == ({"b": given.MARK} if is_stored else {})


@of_each_release
def test_chart_values_and_times_of_lookups_are_read(folder):
    found = live_settings.read(folder), times_file.TimesFile(folder, None).read()

    is_stored, empty = (folder / live_settings.NAME).exists(), (live_settings.Settings(), {})
    assert found == ((given.SETTINGS, {given.LOOKUP: 90.5}) if is_stored else empty)


@of_each_release
def test_recorded_names_are_read(folder):
    path = folder / answer_copies.NAME

    found = list(Journal(path, "").read(answer_copies._Line))

    assert found == [given.RECORDED_NAME] * path.exists()


@of_each_release
def test_record_of_connections_is_read(sample, folder):
    stored = sample["small"].get("record", {})
    for name, text in stored.items():
        (folder / name).write_bytes(zlib.compress(text.encode()))
    files = RecordFiles(folder)

    found, _ = files.total(files.spans(), ())

    wanted = (given.EDGES, given.COVERED, ["a note"], given.CHECKPOINT)
    assert (found.ledger.edges, found.covered, found.notes, Checkpoint.load(folder)) == (
        wanted if stored else ({}, [], [], Checkpoint())
    )


@of_each_release
def test_messages_and_the_name_of_a_network_are_read(sample):
    messages = sample["small"]["messages"]

    for topic, value in given.MESSAGES.items():
        assert msgspec.json.decode(messages[topic], type=type(value)) == value
    assert subnets_of(sample["small"]["network"]) == given.RANGES


@of_each_release
def test_values_of_coordination_are_read(sample):
    texts, returns = sample["small"]["ranges"], sample["small"]["returns"]

    assert keeper._recorded(Entry(1, texts[keeper.KEY].encode())) == given.RANGES
    assert prefixes(texts[keeper.FORMER_KEY]) == given.OLD_RANGES
    registered = bytes.fromhex(returns[fence_book.overflow_of(given.PEER)])
    assert fence_book.life_of(registered, given.PEER) == 1


@of_each_release
async def test_cached_nodes_are_read(sample):
    store = FakeStore({key: text.encode() for key, text in sample["small"]["nodes"].items()})

    kept = await Membership(None, "a", 6783, store)._kept()

    assert [(n.name, n.uid, n.addresses, n.external) for n in kept.values()] == [
        ("a", "uid-a", ("127.0.0.1",), ()),
        ("b", "uid-b", ("10.99.0.2",), ("203.0.113.2",)),
    ]


@of_each_release
async def test_uid_of_the_cluster_is_read(sample, tmp_path):
    """Earlier releases have stored none."""
    stored = sample["small"].get("cluster", {})
    async with FakeApiServer(tmp_path).running() as server:
        server.is_away = True
        store = FakeStore({key: text.encode() for key, text in stored.items()})
        identity = Identity(server.client(), store)

        await identity.start(30)

    assert identity.uid == ("uid-system" if stored else "")


@of_each_release
def test_files_of_the_preflight_are_read(sample, tmp_path):
    stored = sample["small"].get("preflight", {})
    (tmp_path / "gossip").mkdir()
    for name, text in stored.items():
        (tmp_path / name).write_text(text)
    listed = conflists.read(tmp_path) or conflists.Conflists()

    found = [
        *(each.file for each in listed.others),
        *(each.kind for each in problem_file.read(tmp_path)),
        *(name for name, _ in cluster_ranges.read(tmp_path).old_pods),
        *objections.Objections.decode(stored.get(objections.KEY, "").encode()).routed,
    ]

    assert found == (
        ["10-a.conflist", "other-network", "shop/web", "10.48.0.0/12"] if stored else []
    )
    has_served = "served_pods" in stored.get("gossip/ranges.json", "")
    served = cluster_ranges.read(tmp_path).served_pods
    assert [node for node, _ in served] == (["n1"] if has_served else [])
