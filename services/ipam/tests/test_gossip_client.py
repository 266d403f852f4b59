"""The client keeps what it was told and what it wants published, whatever happens to gossip."""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from weave_gossip.testing.mesh import Coordinated, Mesh, MeshPeer
from weave_gossip.testing.service import FakeGossip
from weave_ipam.mesh.gossip_client import Document, DocumentKey, GossipClient, Peer
from weave_model.errors import NotReady
from weave_model.peer import PeerName
from weave_runtime.rpc import replication
from weave_runtime.rpc.client import connect
from weave_runtime.testing.waiting import eventually

ONE, OTHER = PeerName(b"\x02\0\0\0\0\x01"), PeerName(b"\x02\0\0\0\0\x02")
TIMEOUT_S = 10.0


class Heard:
    """A listener that records changes. `until` waits for a condition."""

    def __init__(self) -> None:
        self.peers: Mapping[PeerName, Peer] = {}
        self.documents: dict[DocumentKey, bytes] = {}
        self.removed: list[DocumentKey] = []
        self.messages: list[tuple[PeerName, bytes]] = []
        self.entries: dict[str, bytes] = {}
        self._changed = asyncio.Event()

    def on_peers(self, peers: Mapping[PeerName, Peer]) -> None:
        self.peers = peers
        self._changed.set()

    def on_documents(
        self,
        topic: str,
        items: Mapping[DocumentKey, Document],
        changed: Collection[DocumentKey],
        removed: Collection[DocumentKey],
    ) -> None:
        self.documents |= {key: items[key].payload for key in changed}
        self.removed += removed
        self._changed.set()

    def on_message(self, source: PeerName, payload: bytes) -> None:
        self.messages.append((source, payload))
        self._changed.set()

    def on_entry(self, key: str, revision: int, value: bytes) -> None:
        self.entries[key] = value
        self._changed.set()

    async def until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while not condition():
                self._changed.clear()
                await self._changed.wait()


class Bench:
    """A client of one gossip in a mesh of two. The test can restart this gossip."""

    def __init__(self, directory: Path) -> None:
        self.mesh, self.coordinated = Mesh(), Coordinated()
        self.one, self.other = self.mesh.add(ONE), self.mesh.add(OTHER)
        self.heard = Heard()
        self._path = directory / "api.sock"
        self._gossip: FakeGossip | None = None
        self.client: GossipClient

    async def start(self, peer: MeshPeer) -> None:
        self._gossip = FakeGossip(self._path, peer, self.coordinated)
        await self._gossip.__aenter__()

    async def stop(self) -> None:
        if self._gossip:
            await self._gossip.__aexit__()
        self._gossip = None

    def forgetful(self) -> MeshPeer:
        """The first peer after the loss of all its state, before its first link."""
        return Mesh().add(ONE)


@pytest.fixture
async def bench() -> AsyncIterator[Bench]:
    with tempfile.TemporaryDirectory(prefix="wgossip-") as directory:
        made = Bench(Path(directory))
        async with connect(Path(directory) / "api.sock") as channel:
            made.client = GossipClient(channel)
            jobs = made.client.jobs(made.heard, ["ring"], "ipam", "ipam/").values()
            tasks = [asyncio.create_task(job) for job in jobs]
            yield made
            for task in tasks:
                task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.gather(*tasks)
            await made.stop()


async def test_client_waits_for_gossip(bench: Bench) -> None:
    bench.client.publish("ring", "4", b"early")
    await asyncio.sleep(0)
    assert not bench.heard.peers

    await bench.start(bench.one)

    await bench.heard.until(lambda: bench.heard.documents.get((ONE, "4")) == b"early")
    await bench.heard.until(lambda: bool(bench.heard.peers))
    assert bench.heard.peers[ONE].is_self
    assert bench.heard.peers[OTHER].reachable


async def test_only_the_newest_of_a_document_is_published(bench: Bench) -> None:
    for number in range(5):
        bench.client.publish("ring", "4", b"%d" % number)
    await bench.start(bench.one)

    await bench.heard.until(lambda: bench.heard.documents.get((ONE, "4")) == b"4")

    assert bench.one.documents("ring").items[ONE, "4"].version == 1


async def test_client_publishes_a_lost_document_again(bench: Bench) -> None:
    await bench.start(bench.one)
    bench.client.publish("ring", "4", b"ours")
    await bench.heard.until(lambda: (ONE, "4") in bench.heard.documents)

    await bench.stop()
    forgetful = bench.forgetful()
    await bench.start(forgetful)

    async with asyncio.timeout(TIMEOUT_S):
        async for _ in forgetful.documents("ring").subscribe():
            if (ONE, "4") in forgetful.documents("ring").items:
                break


async def test_documents_that_a_restarted_gossip_lacks_are_not_removed(bench: Bench) -> None:
    bench.other.publish("ring", "4", b"theirs")
    await bench.start(bench.one)
    await bench.heard.until(lambda: (OTHER, "4") in bench.heard.documents)

    await bench.stop()
    restarted = bench.forgetful()
    restarted.publish("ring", "6", b"sign of life")
    await bench.start(restarted)
    await bench.heard.until(lambda: (ONE, "6") in bench.heard.documents)

    assert bench.heard.removed == []


async def test_withdrawn_document_is_removed(bench: Bench) -> None:
    bench.other.publish("ring", "4", b"theirs")
    await bench.start(bench.one)
    await bench.heard.until(lambda: (OTHER, "4") in bench.heard.documents)

    bench.other.withdraw("ring", "4")

    await bench.heard.until(lambda: bench.heard.removed == [(OTHER, "4")])


async def test_messages_arrive_again_after_a_restart(bench: Bench) -> None:
    await bench.start(bench.one)
    await bench.stop()
    await bench.start(bench.one)

    # Messages may be lost. The core repeats them until one arrives.
    async with asyncio.timeout(TIMEOUT_S):
        while not bench.heard.messages:
            bench.other.send(ONE, "ipam", b"hello")
            await asyncio.sleep(0.02)

    assert bench.heard.messages[0] == (OTHER, b"hello")


async def test_changes_of_coordination_keys_arrive(bench: Bench) -> None:
    await bench.start(bench.one)
    await bench.heard.until(lambda: bool(bench.heard.peers))
    revision = await bench.client.compare_and_swap("ipam/x", 0, b"first")
    assert revision is not None
    assert await bench.client.compare_and_swap("ipam/x", 0, b"late") is None
    assert await bench.client.compare_and_swap("ipam/x", revision, b"second") is not None
    await bench.client.compare_and_swap("other/x", 0, b"not ours")

    await bench.heard.until(lambda: bench.heard.entries == {"ipam/x": b"second"})


async def test_calls_fail_with_a_reason_while_gossip_is_down(bench: Bench) -> None:
    with pytest.raises(NotReady):
        await bench.client.get("ipam/x")


async def test_client_publishes_again_what_gossip_has_lost_before_its_event(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    bench.other.publish("ring", "4", b"theirs")
    await bench.start(bench.one)
    await bench.heard.until(lambda: bool(bench.heard.documents and bench.heard.peers))
    with monkeypatch.context() as patch:
        patch.setattr(replication, "publish", lost := AsyncMock())
        bench.client.publish("ring", "4", b"ours")
        await eventually(lambda: lost.await_count)

    await bench.stop()
    await bench.start(bench.one)

    await bench.heard.until(lambda: (ONE, "4") in bench.heard.documents)
