"""Records what the release of this interpreter stores. Needs root. See docs/formats.md.

    PYTHON tests/formats/record.py tests/formats/samples/NAME.json

Run the copy of the release itself. The key of gossip in a sample belongs to a deleted lab.
"""

import asyncio
import contextlib
import importlib.util
import json
import os
import runpy
import sqlite3
import subprocess
import sys
import tempfile
from pathlib import Path

import redis

import weave
from weave.ipam.v1 import ipam_pb2
from weave_gossip.coordination.file import FileCoordination
from weave_gossip.coordination.redis import RedisCoordination
from weave_gossip.kubernetes.configmap import ConfigMapCoordination
from weave_ipam.testing.cluster import cluster, seeded
from weave_lab.lab import Lab, LabSpec
from weave_model.prefix import Prefix

ROOT = Path(weave.__file__).parents[3]


def entries(folder):
    with contextlib.closing(sqlite3.connect(folder / "state.db")) as db:
        return {key: value.hex() for key, value in db.execute("SELECT key, value FROM entries")}


def node_of_a_lab():
    """A hidden node with a peer, two pods, and a DEL that its executable has stored."""
    spec = LabSpec(name=f"sample{os.getpid()}", nodes=2, address_range="10.32.0.0/12,fd00::/64")
    with Lab.up(spec) as lab:
        node = lab.node("n1")
        pods = [node.add_pod(name) for name in ("a", "b")]
        node.exec([sys.executable, "-m", "weave_cli", "hide"]).check_returncode()
        addresses = {pod.name: sorted(map(str, pod.addresses)) for pod in pods}
        node.stop()
        node.delete_pod("b")
        state = node.layout.state_dir
        found = {service: entries(state / service) for service in ("router", "ipam", "gossip")}
        frames = [path.read_bytes().hex() for path in state.glob("cni/spool/*.del")]
        return found | {"pods": addresses, "frames": frames}


async def ring_with_a_history():
    """Peer 2 was removed and is back, 3 was removed and is down, and 4 has left."""
    options = {"init": seeded(1, 2, 3, 4), "ipalloc_range": (Prefix.parse("10.32.0.0/24"),)}
    async with cluster(4, **options) as made:
        first, back, down, left = made.nodes
        for node in made.nodes:
            await node.until_ready()
        await first.address("kept")
        await first.address("released")
        await first.release("released")
        await back.address("before")
        await left.stub.Leave(ipam_pb2.LeaveRequest(), timeout=60)
        await left.stop()
        made.mesh.take_down(left.name)
        for node in (down, back):
            await node.stop()
            made.mesh.take_down(node.name)
            await first.status_when(
                lambda status, name=str(node.name): any(
                    each.peer == name and not each.reachable for each in status.families[0].shares
                )
            )
            await first.stub.Reclaim(ipam_pb2.ReclaimRequest(peer=str(node.name)), timeout=60)
        made.mesh.bring_up(back.name)
        await back.start()
        await back.address("after")
        await back.status_when(lambda status: not status.families[0].conflicting)
        # The peer may still be claiming the address of its old pod.
        ring = None
        while ring != (ring := await back.ring()):  # noqa: ASYNC110 - no release has an event for it
            await asyncio.sleep(1)
        await first.ring_when(lambda found: found == ring)
        allocations = [await node.allocations() for node in (first, back)]
        for node in made.nodes:
            await node.stop()
        values = made.coordinated.table.items
        return {
            "ring": ring,
            "allocations": allocations,
            "stores": [entries(node.config.state_dir) for node in made.nodes],
            "values": {key: [revision, value.hex()] for key, (revision, value) in values.items()},
        }


class Recorder:
    """Takes the place of the API server, and keeps the last ConfigMap that it got."""

    def __init__(self):
        self.body = {"metadata": {"resourceVersion": "1"}}

    async def request(self, method, _path, body=None, **_options):
        if method == "PATCH":
            added = (step for step in body if step["op"] == "add")
            self.body["data"] |= {s["path"].removeprefix("/data/"): s["value"] for s in added}
        else:
            self.body = body or self.body
        return self.body

    def close(self):
        pass


async def coordination(values, folder):
    """The same values as each back-end stores them."""
    path, socket, api = folder / "coordination.json", folder / "redis.sock", Recorder()
    with running_redis(socket), redis.Redis.from_url(f"unix://{socket}") as client:
        for backend in (
            FileCoordination(path),
            RedisCoordination(f"unix://{socket}", ""),
            ConfigMapCoordination(api, "kube-system", "weave-net"),
        ):
            for key, (revision, value) in values.items():
                for expected in range(revision):
                    await backend.compare_and_swap(key, expected, bytes.fromhex(value))
            await backend.close()
        hashes = {
            name.decode(): {key.decode(): raw.hex() for key, raw in client.hgetall(name).items()}
            for name in client.scan_iter()
        }
    return {"file": path.read_text(), "redis": hashes, "configmap": api.body["data"]}


@contextlib.contextmanager
def running_redis(socket):
    command = ["redis-server", "--port", "0", "--unixsocket", socket, "--dir", socket.parent]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert any("ready to accept" in line.lower() for line in server.stdout)
            yield
        finally:
            server.kill()


def npc_and_sleeve():
    """What their encoders write for fixed values."""
    from weave_model import wireguard
    from weave_model.attachment import AttachmentKey
    from weave_npc.pods import admitted
    from weave_policy.facts import PodKey

    addresses = Prefix.parse("10.32.0.2"), Prefix.parse("fd00::2")
    pod = admitted.Admitted(PodKey("shop", "web"), "uid", addresses, {"app": "web"})
    name = admitted.entry_name(AttachmentKey("weave", "c1", "eth0"))
    peers = (wireguard.WireGuardPeer(b"p" * 32, addresses, "10.99.0.2", 6785, 25, b"s" * 32, 7),)
    setup = wireguard.WireGuardSetup("weave-wg", 1420, peers, b"k" * 32, ("10.32.0.1",))
    state = wireguard.WireGuardState("weave-wg", b"o" * 32, peers)
    return {
        "npc": {name: admitted.encode(pod, "boot").hex()},
        "sleeve": [wireguard.encode_setup(setup).decode(), wireguard.encode_state(state).decode()],
    }


def groups(*joined):
    """The document of a node with members."""
    from weave_router.features.multicast import codec
    from weave_router.features.multicast.core.groups import Document

    return codec.write(Document(Prefix.parse("10.32.0.9"), tuple(map(Prefix.parse, joined)))).hex()


def egress():
    """The document of a gateway with a pod, and a receipt."""
    from weave_model.peer import PeerName
    from weave_router.features.egress import codec
    from weave_router.features.egress.core.gateways import Document

    address, pod = map(Prefix.parse, ("192.0.2.10", "fd00::2"))
    relays = frozenset({PeerName.parse("02:00:00:00:00:03")})
    document = Document({address: 7}, {pod: frozenset({"pay/*"})}, relays, 9)
    return {"document": codec.write(document).hex(), "receipt": codec.write_receipt(9).hex()}


def fallback():
    """What npc leaves for the router, for one protected pod."""
    from weave_netlink.policy_table import Fallback
    from weave_npc.kernel.fallback import requests

    return Fallback(7, 9, requests({"to": {Prefix.parse("10.32.0.2")}})).encode().hex()


def host():
    """The names and the state of a plain host."""
    from weave.host.v1.state_pb2 import Container
    from weave_host import codec
    from weave_host.core.names import Entry

    container = Container(
        endpoint="e1",
        aliases=["web"],
        ports=[{"protocol": "tcp", "host_address": "127.0.0.1", "host_port": 8080, "port": 80}],
        added=[{"name": "shop.weave.local", "address": "10.32.0.2"}],
        removed=[{"name": "web.weave.local", "address": "10.32.0.2"}],
    )
    return {
        "names": codec.write_names([Entry("shop.weave.local", "10.32.0.2", "c1")]).hex(),
        "state": codec.write_state({"weave-docker/c1/eth0": container}).hex(),
    }


def record():
    history = asyncio.run(ring_with_a_history())
    with tempfile.TemporaryDirectory() as folder:
        stored = asyncio.run(coordination(history["values"], Path(folder)))
    sample = {"history": history, "coordination": stored, "node": node_of_a_lab()}
    if importlib.util.find_spec("weave_sleeve"):
        sample |= npc_and_sleeve()
    else:
        frozen = ROOT / "services/gossip/tests/shell/frozen/protocol-1.json"
        sample["unsigned hello"] = json.loads(frozen.read_text())["hello"]
    if importlib.util.find_spec("weave_router.features.multicast"):
        sample["groups"] = groups("239.1.1.1", "ff15::1")
        sample["link-local groups"] = groups("ff15::1", "ff02::fb")
    if importlib.util.find_spec("weave_router.features.egress"):
        sample["egress"] = egress()
    if importlib.util.find_spec("weave_ipam.mesh"):
        sample["holdings"] = runpy.run_path(str(Path(__file__).with_name("holdings.py")))[
            "sample"
        ]()
    if importlib.util.find_spec("weave_host"):
        sample["host"] = host()
        module = runpy.run_path(str(Path(__file__).with_name("small_formats.py")))
        with tempfile.TemporaryDirectory() as folder:
            sample["small"] = asyncio.run(module["small_formats"](Path(folder)))
    if importlib.util.find_spec("weave_npc.pods"):
        module = runpy.run_path(str(Path(__file__).with_name("added_formats.py")))
        sample |= {part: module[part]() for part in ("fields", "lookups")}
    if importlib.util.find_spec("weave_router.reconcile.policy_fallback"):
        sample["fallback"] = fallback()
    if (ROOT / "services/sleeve/packets/held.h").exists():
        module = runpy.run_path(str(Path(__file__).with_name("definitions.py")))
        sample["definitions"] = module["definitions"]()
    return sample


if __name__ == "__main__":
    if len(sys.argv) != 2 or Path(sys.argv[1]).exists():
        sys.exit("Name one new file. A sample is never recorded again.")
    Path(sys.argv[1]).write_text(json.dumps(record(), indent=1, sort_keys=True) + "\n")
