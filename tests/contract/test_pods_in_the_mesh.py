"""One policy service publishes pods, and another one learns them, through a fake and
through the real gossip."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

import pytest

from services.npc.tests.directories import Scene
from tests.contract.gossip_pair import Pair, fake_pair, publish, real_pair
from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2, ipam_pb2_grpc
from weave.types.v1 import types_pb2
from weave_ipam.testing.service import UNIVERSE, FakeIpam
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_npc.core.pods.other_pods import PodSource
from weave_npc.pods.mesh import Mesh
from weave_npc.pods.publisher import Publisher
from weave_policy.facts import Pod, PodKey
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing import serving
from weave_runtime.testing.waiting import eventually

LOW, HIGH = Prefix.parse("10.32.0.0/13"), Prefix.parse("10.40.0.0/13")
WEB = Pod(PodKey("shop", "web"), {"app": "web"}, (Prefix.parse("10.40.0.5"),), node="n2")


@pytest.fixture(params=[fake_pair, real_pair])
async def pair(request: pytest.FixtureRequest) -> AsyncIterator[Pair]:
    async with request.param() as made:
        yield made


def ring(low: PeerName, high: PeerName) -> RingView:
    return RingView(UNIVERSE, (OwnedBlock(LOW, low), OwnedBlock(HIGH, high)))


class Reader:
    """The first node, which reads the pods of other nodes in the mesh."""

    def __init__(self, scene: Scene, changed: asyncio.Event) -> None:
        self.documents = scene.directory.documents
        self._pods = scene.world.pods
        self._changed = changed

    async def until(self, is_so: Callable[[list[Pod]], bool]) -> None:
        async with asyncio.timeout(15):
            while not is_so(list(self._pods.values())):
                self._changed.clear()
                await self._changed.wait()


@contextlib.asynccontextmanager
async def reading(pair: Pair) -> AsyncIterator[Reader]:
    scene, changed = Scene(PodSource.MESH), asyncio.Event()
    fake = FakeIpam(ring(pair.one.name, pair.other.name))
    async with serving(ipam_pb2_grpc.add_IpamServicer_to_server, fake) as channel:
        ipam = ipam_pb2_grpc.IpamStub(channel)
        remote = Mesh(pair.one.stub, ipam, scene.directory, changed.set)
        task = asyncio.create_task(remote.follow())
        try:
            async with asyncio.timeout(15):
                await remote.is_synced.wait()
            yield Reader(scene, changed)
        finally:
            await cancel_until_done(task)


async def test_other_node_learns_pods_and_their_changes(pair: Pair) -> None:
    writer = Scene(node="n2").start(WEB)
    publisher = Publisher(pair.other.stub, writer.directory)
    publishing = asyncio.create_task(publisher.run(tuple))
    async with reading(pair) as reader:
        await reader.until(lambda found: [pod.labels for pod in found] == [{"app": "web"}])

        writer.api(Pod(WEB.key, {"app": "db"}, WEB.addresses, node="n2"))
        publisher.request()
        await reader.until(lambda found: [pod.labels for pod in found] == [{"app": "db"}])
        writer.api(WEB, is_deleted=True)
        publisher.request()
        await reader.until(lambda found: not found)
    await cancel_until_done(publishing)


async def test_pod_at_an_address_of_another_node_stays_unknown(pair: Pair) -> None:
    forged = Pod(PodKey("shop", "forged"), {"app": "web"}, (Prefix.parse("10.32.0.5"),))
    publisher = Publisher(pair.other.stub, Scene(node="n2").start(forged, WEB).directory)
    publishing = asyncio.create_task(publisher.run(tuple))
    async with reading(pair) as reader:
        await reader.until(lambda found: [pod.key.name for pod in found] == ["web"])

        assert reader.documents.foreign == {pair.other.name: forged.addresses}
    await cancel_until_done(publishing)


async def test_document_that_cannot_be_read_shows_in_the_status_of_the_mesh(pair: Pair) -> None:
    async with reading(pair):
        await publish(pair.other, "pods", "", b"text")

        async with asyncio.timeout(15):
            while not (status := await _status(pair)).quarantined:  # noqa: ASYNC110 - as a person
                await asyncio.sleep(0.05)
    [found] = status.quarantined
    assert (found.topic, found.writer) == ("pods", str(pair.other.name))
    assert "cannot be read" in found.reason


async def _status(pair: Pair) -> gossip_pb2.GetStatusResponse:
    return await pair.one.stub.GetStatus(gossip_pb2.GetStatusRequest(), timeout=5)


async def test_pods_are_not_known_while_ipam_has_no_ring():
    """A restarted ipam says so until its first commit. The table would lose all remote pods."""

    class NoRing(ipam_pb2_grpc.IpamServicer):
        async def WatchRing(self, _request, _context):  # noqa: N802 - the name of the RPC
            yield ipam_pb2.WatchRingResponse(snapshot_start=types_pb2.SnapshotStart())
            yield ipam_pb2.WatchRingResponse(synced=types_pb2.Synced())
            # The second call proves that the first answer was read.
            calls.append(None)

    calls = []
    async with (
        fake_pair() as pair,
        serving(ipam_pb2_grpc.add_IpamServicer_to_server, NoRing()) as channel,
    ):
        ipam = ipam_pb2_grpc.IpamStub(channel)
        remote = Mesh(pair.one.stub, ipam, Scene().directory, lambda: None)
        task = asyncio.create_task(remote.follow())
        await eventually(lambda: len(calls) > 1)
        await cancel_until_done(task)

    assert "address ring" in remote.missing()
