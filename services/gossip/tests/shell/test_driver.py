"""The driver stores documents before it sends them, and sends pings although the store fails."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from random import Random
from typing import Any

import pytest

from services.gossip.tests.shell.sides import peer_name
from weave_gossip.codec.facts import FactsCodec
from weave_gossip.core.documents import Document, DocumentId
from weave_gossip.core.effects import LinkId
from weave_gossip.core.errors import InvalidDocument
from weave_gossip.core.facts import PeerFacts
from weave_gossip.core.keys.signatures import KEY_BYTES, signed
from weave_gossip.core.mesh import Mesh
from weave_gossip.core.messages import Documents, Hello, Message, Ping, Pong, Refusal, Want
from weave_gossip.core.options import MeshOptions, StartState
from weave_gossip.driver import driver, mesh_log
from weave_gossip.driver.driver import COMMIT_RETRY_S, Driver
from weave_gossip.driver.local_effects import LocalEffects
from weave_gossip.driver.views import Views
from weave_gossip.state.stored import SeenDocuments
from weave_gossip.testing.signer import FakeSigner
from weave_runtime.store import StoreError

LINK = LinkId(1)
# The keys of this peer and of its neighbour.
OWN, THEIRS = (FakeSigner(bytes([n] * KEY_BYTES), is_new=True) for n in (1, 2))


class SlowStore:
    """A store whose commits wait until the test lets them pass or fail."""

    def __init__(self) -> None:
        self.entries: dict[str, bytes | None] = {}
        self.open = asyncio.Event()
        self.open.set()
        self.error: StoreError | None = None

    async def commit(self, batch: Mapping[str, bytes | None]) -> None:
        await self.open.wait()
        if self.error is not None:
            raise self.error
        self.entries |= batch


class Wire:
    """Records what the driver sends, closes and dials."""

    def __init__(self) -> None:
        self.sent: list[Message] = []
        self.accepts = True
        # A large message is on its way in both directions.
        self.is_slow = False
        self.error: OSError | None = None

    def send(self, link: LinkId, message: Message) -> bool:
        if self.error is not None:
            raise self.error
        self.sent.append(message)
        return self.accepts

    def close(self, link: LinkId, refusal: Refusal | None) -> None:
        raise AssertionError(refusal)

    def dial(self, address: str, epoch: int) -> None:
        raise AssertionError(address)

    def receiving(self) -> list[LinkId]:
        return [LINK] if self.is_slow else []

    def sending(self) -> list[LinkId]:
        return self.receiving()

    def topics(self) -> list[str]:
        documents = [each for each in self.sent if isinstance(each, Documents)]
        return [document.id.topic for each in documents for document in each.documents]


class Rig:
    """A driver with one link that has sent its first documents."""

    def __init__(self) -> None:
        self.store = SlowStore()
        self.wire = Wire()
        self.views = Views()
        mesh = Mesh(
            StartState(
                name=peer_name(1),
                incarnation=1,
                facts=PeerFacts(nickname="node1", instance=b"11111111", listen_port=6783),
            ),
            codec=FactsCodec(),
            options=MeshOptions(),
            rng=Random(1),
            now=asyncio.get_running_loop().time(),
            signer=OWN,
        )
        store: Any = self.store
        self.seen = SeenDocuments(store, peer_name(1))
        local = LocalEffects(self.views, self.seen, asyncio.get_running_loop().time)
        self.driver = Driver(mesh, store, local)

    async def start(self, clock: Any) -> None:
        self.driver.start(self.wire)
        hello = Hello(peer_name(2), "node2", 1, b"22222222", 6783, THEIRS.key)
        self.driver.call(
            lambda mesh, now: mesh.link_established(
                LINK, hello, outbound=False, address="10.0.0.2:1", epoch=1, now=now
            )
        )
        for _ in range(10):
            await clock.advance(0.2)

    async def publish(self, payload: bytes) -> Any:
        return await self.driver.call_durably(
            lambda mesh, now: mesh.publish("ring", "4", payload, now)
        )


@pytest.fixture
async def rig(clock: Any) -> AsyncIterator[Rig]:
    rig = Rig()
    await rig.start(clock)
    yield rig
    rig.store.open.set()
    await rig.driver.close()


async def test_driver_spreads_a_document_when_it_is_durable(rig: Rig, clock: Any) -> None:
    rig.store.open.clear()
    publishing = asyncio.ensure_future(rig.publish(b"payload"))
    await clock.advance(0)

    assert "ring" not in rig.wire.topics()
    assert not publishing.done()
    rig.store.open.set()
    document = await publishing

    assert "ring" in rig.wire.topics()
    assert "own/ring\0004" in rig.store.entries
    assert document.payload == b"payload"


async def test_driver_sends_pings_while_the_store_is_slow(rig: Rig, clock: Any) -> None:
    rig.store.open.clear()
    publishing = asyncio.ensure_future(rig.publish(b"payload"))
    await clock.advance(0)
    rig.wire.sent.clear()

    rig.driver.link_received(LINK, Ping(7, 0))
    for _ in range(8):
        await clock.advance(0.5)

    assert any(isinstance(each, Pong) and each.nonce == 7 for each in rig.wire.sent)
    assert any(isinstance(each, Ping) for each in rig.wire.sent)
    rig.store.open.set()
    await publishing


async def test_driver_answers_questions_while_the_store_hangs(rig: Rig, clock: Any) -> None:
    """In Weave Net one actor did everything, so a request for the status never got an answer."""
    rig.store.open.clear()
    publishing = asyncio.ensure_future(rig.publish(b"payload"))
    await clock.advance(0)

    status = rig.driver.ask(lambda mesh: mesh.queries.status())

    assert not publishing.done()
    assert status.links == 1
    rig.store.open.set()
    await publishing


async def test_driver_shows_documents_of_others_while_the_store_hangs(rig: Rig, clock: Any) -> None:
    """A full disk of one node would otherwise keep its router from all changes in the mesh."""
    rig.store.open.clear()
    publishing = asyncio.ensure_future(rig.publish(b"mine"))
    await clock.advance(0)
    theirs = signed(Document(DocumentId("ring", peer_name(2), "4"), 1, 1, b"theirs"), THEIRS)

    rig.driver.link_received(LINK, Documents((theirs,)))

    assert dict(rig.views.documents("ring").items) == {(peer_name(2), "4"): theirs}
    rig.store.open.set()
    mine = await publishing
    assert rig.views.documents("ring").items[peer_name(1), "4"] == mine


async def test_driver_keeps_a_bounded_number_of_messages_while_the_store_hangs(
    rig: Rig, clock: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(driver, "MAX_HELD", 10)
    rig.store.open.clear()
    publishing = asyncio.ensure_future(rig.publish(b"mine"))
    await clock.advance(0)

    for _ in range(100):
        rig.driver.link_received(LINK, Want((DocumentId("ring", peer_name(1), "4"),)))
        await clock.advance(0.1)
    waiting = len(rig.driver._held)
    rig.store.open.set()
    await publishing

    assert waiting < 20
    assert "ring" in rig.wire.topics()


async def test_driver_keeps_its_timer_after_an_error(rig: Rig, clock: Any) -> None:
    """Without a timer a peer without links would never dial again."""
    rig.wire.error = OSError("not connected")

    # The next ping fails.
    await clock.advance(3.5)

    assert rig.driver._timer is not None


async def test_driver_limits_the_log_lines_that_a_member_causes(
    rig: Rig, clock: Any, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    names = [DocumentId("links", peer_name(number), "") for number in range(1000, 4000)]
    for name in names:
        unreadable = signed(Document(name, 1, 1, b"\xff nonsense"), THEIRS)
        rig.driver.link_received(LINK, Documents((unreadable,)))
    lines = caplog.text.count("quarantined")

    await clock.advance(mesh_log.REFILL_S)
    again = signed(Document(names[0], 1, 2, b"\xff"), THEIRS)
    rig.driver.link_received(LINK, Documents((again,)))

    assert lines <= mesh_log.BURST
    assert "log lines: too many at once" in caplog.text


async def test_driver_keeps_a_slow_link_while_large_messages_are_on_their_way(
    rig: Rig, clock: Any
) -> None:
    rig.wire.accepts = False
    await rig.publish(b"large")
    rig.wire.is_slow = True
    for _ in range(60):
        await clock.advance(0.5)
    links = rig.driver.ask(lambda mesh: mesh.queries.status().links)

    assert links == 1


async def test_driver_names_a_failed_store_and_tries_again(rig: Rig, clock: Any) -> None:
    rig.store.error = StoreError("disk full")
    publishing = asyncio.ensure_future(rig.publish(b"payload"))
    await clock.advance(COMMIT_RETRY_S + 0.1)
    while_failing = rig.driver.store_error

    rig.store.error = None
    await clock.advance(COMMIT_RETRY_S + 0.1)
    await publishing

    assert while_failing == "disk full"
    assert rig.driver.store_error == ""
    assert "ring" in rig.wire.topics()


async def test_driver_combines_waiting_documents_in_one_commit(rig: Rig, clock: Any) -> None:
    rig.store.open.clear()

    waiting = [asyncio.ensure_future(rig.publish(bytes([n]))) for n in range(5)]
    await clock.advance(0)
    rig.store.open.set()
    documents = await asyncio.gather(*waiting)

    versions = [each.version for each in documents]
    assert versions == sorted(set(versions))
    assert rig.views.documents("ring").items[peer_name(1), "4"] == documents[-1]


async def test_driver_continues_after_a_refused_command(rig: Rig) -> None:
    with pytest.raises(InvalidDocument):
        await rig.driver.call_durably(lambda mesh, now: mesh.publish("peers", "", b"", now))

    assert (await rig.publish(b"payload")).payload == b"payload"


async def test_driver_sends_only_pings_on_a_blocked_link(rig: Rig, clock: Any) -> None:
    rig.wire.accepts = False
    await rig.publish(b"one")
    rig.wire.sent.clear()

    await rig.publish(b"two")
    while_blocked = list(rig.wire.sent)
    rig.wire.accepts = True
    rig.driver.link_drained(LINK)
    await clock.advance(1)

    assert not [each for each in while_blocked if not isinstance(each, Ping | Pong)]
    assert "ring" in rig.wire.topics()


async def test_driver_stores_documents_of_others_except_links(rig: Rig) -> None:
    seen = rig.seen
    document = await rig.publish(b"mine")
    theirs = DocumentId("ring", peer_name(2), "4")

    seen.changed(document)
    for topic in ("ring", "links"):
        seen.changed(type(document)(theirs._replace(topic=topic), 1, 1, b"theirs"))
    rig.store.error = StoreError("disk full")
    await seen.flush()
    rig.store.error = None
    await seen.flush()

    kept = [key for key in rig.store.entries if key.startswith("seen/")]
    assert kept == ["seen/ring\x00020000000002\x004"]
    seen.removed(theirs)
    await seen.flush()
    assert rig.store.entries[kept[0]] is None
