"""`podSource=auto` between a fake API server, a fake gossip and a ring. n1 reads, and n2 has a pod.

Two nodes count as a small cluster here, and four as a large one.
"""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
import zlib
from pathlib import Path
from unittest.mock import Mock

import pytest

from services.npc.tests.drivers import running
from tests.contract.gossip_pair import publish, side
from tests.contract.test_pods_in_the_mesh import WEB, ring
from weave.gossip.v1 import gossip_pb2
from weave.npc.v1 import documents_pb2
from weave_gossip.testing.mesh import Coordinated, Mesh
from weave_gossip.testing.service import FakeGossip
from weave_ipam.testing.service import FakeIpam
from weave_kubernetes.annotations import PUBLISHER
from weave_kubernetes.testing.fixtures import server
from weave_model.attachment import AttachmentKey
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_npc.config import Config
from weave_npc.core.pods import directory, watches
from weave_npc.core.pods.documents import Head
from weave_npc.pods import (
    driver,
    pod_documents,
    publisher,
    publisher_annotation,
)
from weave_npc.service import turned_off
from weave_npc.service.cluster import NAMESPACES, NODES
from weave_policy.facts import Pod
from weave_runtime.rpc.replication import NPC_AWAY
from weave_runtime.testing.waiting import eventually

__all__ = ["server"]

ONE, TWO = (PeerName(bytes([2, 0, 0, 0, 0, last])) for last in (1, 2))
[ADDRESS] = WEB.addresses
# The labels tell which source a pod is from.
PUBLISHED = Pod(WEB.key, {"from": "mesh"}, WEB.addresses)


async def document(scene, *pods, **changes):
    """It is newer than all that the API server has said so far."""
    await scene.put_node("n1", publisher_of_n1(scene))
    version = int(scene.api.objects[f"{NODES}/n1"]["metadata"]["resourceVersion"])
    payload, _ = pod_documents.write(Head("n2", version), pods)
    message = documents_pb2.NodePods.FromString(zlib.decompress(payload))
    for name, value in changes.items():
        setattr(message, name, value)
    return zlib.compress(message.SerializeToString())


class Scene:
    def __init__(self, api, other, folder):
        self.api, self.other, self.folder = api, other, folder
        # What the kernel could have got after each event.
        self.seen = []

    async def put_node(self, name, peer=None, ready="True", taints=()):
        item = {
            "metadata": {"annotations": {PUBLISHER: str(peer)} if peer else {}},
            "spec": {"taints": [{"key": key} for key in taints]},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        }
        await self.api.put(f"{NODES}/{name}", item)

    async def grow(self):
        for name in ("n3", "n4"):
            await self.put_node(name, ready="False")

    async def shrink(self):
        for name in ("n3", "n4"):
            await self.api.delete(f"{NODES}/{name}")

    async def publish(self, *pods, **changes):
        await publish(self.other, "pods", "", await document(self, *pods, **changes))

    def sources(self):
        return [pod.labels["from"] for pod in self.world.pods_at(ADDRESS)]

    async def until(self, source, *sources):
        await eventually(lambda: (self.pods.source[0], self.sources()) == (source, list(sources)))

    def lists_of_all_pods(self):
        return [each for each in self.api.requests if "/pods?" in each and "nodeName" not in each]

    @contextlib.asynccontextmanager
    async def npc(self, **options):
        def changed(known):
            self.world = known.world
            asyncio.get_running_loop().call_soon(lambda: self.seen.append(self.sources()))

        async with running(self.api, self.folder, changed, **options) as known:
            self.pods, self.seen = known.pods, [self.sources()]
            yield


@pytest.fixture
async def scene(server, monkeypatch):
    for module, values in {
        watches: {"RESTART_S": 0, "CALM_S": 0.05},
        directory: {"LARGE": 3},
        publisher_annotation: {"LARGE": 3, "_LOOK_S": 0.01},
        driver: {"TICK_S": 0.01, "SPREAD_S": (0, 0)},
    }.items():
        for name, value in values.items():
            monkeypatch.setattr(module, name, value)
    mesh, coordinated = Mesh(), Coordinated()
    async with contextlib.AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="wauto-")))
        own_gossip = await stack.enter_async_context(contextlib.AsyncExitStack())
        for name, peer, owner in (("gossip", ONE, own_gossip), ("other", TWO, stack)):
            (folder / name).mkdir()
            path = folder / name / "api.sock"
            await owner.enter_async_context(FakeGossip(path, mesh.add(peer), coordinated))
        (folder / "ipam").mkdir()
        await stack.enter_async_context(FakeIpam(ring(ONE, TWO)).server(folder / "ipam/api.sock"))
        made = Scene(server, await side(stack, path), folder)
        made.mesh, made.stop_gossip = mesh, own_gossip.aclose
        await made.put_node("n1")
        await made.put_node("n2", TWO)
        await made.publish(PUBLISHED)
        pod = {
            "metadata": {"namespace": "shop", "labels": {"from": "api"}},
            "spec": {"containers": [{}], "nodeName": "n2"},
            "status": {"podIPs": [{"ip": "10.40.0.5"}]},
        }
        await server.put(f"{NAMESPACES}/shop/pods/web", pod)
        yield made


def publisher_of_n1(scene):
    return scene.api.objects[f"{NODES}/n1"]["metadata"]["annotations"].get(PUBLISHER)


async def test_pod_is_known_all_the_time_while_a_cluster_grows_and_shrinks(scene):
    async with scene.npc():
        first = scene.sources(), publisher_of_n1(scene)

        await scene.grow()
        await scene.until("mesh", "api")
        await eventually(lambda: publisher_of_n1(scene) == str(ONE))
        # n2 is watched until gossip says whom it reaches. Only a later document replaces that list.
        await eventually(lambda: "n2" not in scene.pods.directory.wanted)
        await scene.publish(PUBLISHED)
        await scene.until("mesh", "mesh")
        await scene.shrink()
        await scene.until("api", "api")
        # The mesh corrects addresses again.
        seen = list(scene.seen)
        await scene.publish()
        await scene.until("api")

    assert first == (["api"], None)
    assert all(seen)


async def test_start_in_a_large_cluster_never_lists_all_pods(scene):
    await scene.grow()

    async with scene.npc():
        assert scene.sources() == ["mesh"]
        assert scene.pods.source[1] == "the cluster has 4 nodes"

    assert not scene.lists_of_all_pods()
    # Otherwise the API server searches all pods in etcd, which takes longer than a request may.
    first = next(each for each in scene.api.requests if "nodeName" in each)
    assert "resourceVersion=0" in first


@pytest.mark.parametrize(
    ("pods", "changes"),
    [
        ((), {"is_partial": True}),
        ((PUBLISHED,), {"is_outdated": True}),
        ((Pod(WEB.key, addresses=(Prefix.parse("10.244.0.5"),)),), {}),
        ((Pod(WEB.key, addresses=WEB.addresses * 3),), {}),
    ],
    ids=["partial", "outdated", "other network", "unreadable"],
)
async def test_node_that_does_not_publish_all_pods_is_watched_until_it_does(scene, pods, changes):
    await scene.grow()
    await scene.publish(*pods, **changes)

    async with scene.npc():
        reason = scene.pods.source[1]
        await scene.publish(PUBLISHED)
        await scene.until("mesh", "mesh")

    assert reason == "the cluster has 4 nodes; the API server for n2"
    assert {tuple(each) for each in scene.seen} == {("api",), ("mesh",)}
    assert not scene.lists_of_all_pods()


async def test_pods_of_a_peer_that_no_node_names_do_not_count(scene):
    await scene.grow()
    await scene.put_node("n2", PeerName(b"stray!"))
    await scene.api.delete(f"{NAMESPACES}/shop/pods/web")

    async with scene.npc():
        assert scene.sources() == []
        await scene.put_node("n2", TWO)
        await scene.publish(PUBLISHED)
        await scene.until("mesh", "mesh")


async def test_api_server_replaces_the_document_of_an_agent_that_is_down(scene):
    await scene.grow()
    async with scene.npc():
        await scene.put_node("n2", TWO, taints=["weave-net.io/not-ready"])
        await scene.until("mesh", "api")
        seen = [*scene.seen, scene.sources()]
        await scene.api.delete(f"{NAMESPACES}/shop/pods/web")
        await scene.until("mesh")

    assert {tuple(each) for each in seen} == {("api",), ("mesh",)}


@pytest.mark.parametrize("ready", ["True", "Unknown"])
async def test_start_does_not_take_the_document_of_an_agent_that_is_down(scene, monkeypatch, ready):
    monkeypatch.setattr(watches, "RESTART_S", 60)
    await scene.grow()
    await scene.put_node("n2", TWO, ready, taints=["weave-net.io/not-ready"])

    async with scene.npc():
        assert scene.sources() == ["api"]

    assert not scene.lists_of_all_pods()


async def test_outdated_document_does_not_return_when_the_kubelet_goes_silent(scene):
    await scene.grow()
    await scene.put_node("n2", TWO, taints=["weave-net.io/not-ready"])

    async with scene.npc():
        await scene.put_node("n2", TWO, "Unknown", taints=["weave-net.io/not-ready"])
        await scene.put_node("n5", ready="False")
        await eventually(lambda: "5 nodes" in scene.pods.source[1])

        assert scene.pods.source[1].endswith("the API server for n2")
        assert scene.sources() == ["api"]


@pytest.mark.parametrize("fault", ["partition", "own gossip down", "document lost", "npc away"])
async def test_api_server_replaces_a_mesh_that_has_stopped_delivering(scene, fault):
    await scene.grow()
    async with scene.npc():
        if fault == "partition":
            scene.mesh.cut(ONE, TWO)
        elif fault == "npc away":
            await publish(scene.other, "pods", NPC_AWAY, b"")
        elif fault == "own gossip down":
            await scene.stop_gossip()
        else:
            await scene.other.stub.Withdraw(gossip_pb2.WithdrawRequest(topic="pods"))
        await scene.until("mesh", "api")
        seen = [*scene.seen, scene.sources()]
        await scene.api.delete(f"{NAMESPACES}/shop/pods/web")
        await scene.until("mesh")

    assert {tuple(each) for each in seen} == {("api",), ("mesh",)}


async def test_many_nodes_without_documents_bring_back_the_api_server(scene, monkeypatch):
    monkeypatch.setattr(watches, "MOST_WATCHED", 1)
    await scene.grow()
    async with scene.npc():
        await scene.put_node("n2")
        await scene.until("mesh", "api")
        await scene.put_node("n3")
        await scene.until("api", "api")

    assert all(scene.seen)


async def test_migration_keeps_the_api_server(scene):
    await scene.grow()

    async with scene.npc(migration_from=(Prefix.parse("10.244.0.0/16"),)):
        found = scene.sources(), scene.pods.source[1]

    assert found == (["api"], "a migration is running")
    assert publisher_of_n1(scene) is None


async def test_node_without_policies_names_no_publisher(scene, monkeypatch):
    await scene.put_node("n1", ONE)
    monkeypatch.setattr(turned_off.ApiClient, "in_cluster", lambda _: scene.api.client())

    await turned_off._remove_annotation(Config(kube_node="n1", state_dir=scene.folder))

    assert publisher_of_n1(scene) is None


async def test_failed_removal_of_the_annotation_is_tried_again(scene, monkeypatch):
    await scene.put_node("n1", ONE)
    config = Config(kube_node="n1", state_dir=scene.folder / "state")
    (config.state_dir / "store").mkdir(parents=True)
    monkeypatch.setattr(turned_off, "PolicyTable", Mock())
    monkeypatch.setattr(turned_off.ApiClient, "in_cluster", lambda _: scene.api.client())
    with monkeypatch.context() as slow:
        slow.setattr(turned_off, "_API_S", 0)
        await turned_off.clean(config, None)
    assert publisher_of_n1(scene) == str(ONE)

    await turned_off.clean(config, None)

    assert publisher_of_n1(scene) is None
    assert not list(config.state_dir.iterdir())


async def test_node_whose_documents_are_refused_names_no_publisher(scene, monkeypatch):
    await scene.grow()
    monkeypatch.setattr(publisher, "_MOST_FAILURES", 1)
    async with scene.npc():
        await eventually(lambda: publisher_of_n1(scene))
        await scene.stop_gossip()
        await scene.pods.add(AttachmentKey("weave", "c", "eth0"), None, WEB.addresses)
        scene.pods.changed()

        await eventually(lambda: not publisher_of_n1(scene))


async def test_node_that_has_lost_the_api_server_says_so_in_the_mesh(scene, monkeypatch):
    monkeypatch.setattr(driver, "OUTDATED_S", 0.01)
    async with scene.npc():
        documents = scene.pods.directory.documents.of_peer
        await eventually(lambda: ONE in documents and not documents[ONE].head.is_outdated)
        scene.api.is_away = True
        scene.api.cut()

        await eventually(lambda: documents[ONE].head.is_outdated)
