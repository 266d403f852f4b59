"""A hostile member has the secret and a real link. Other peers keep their names and links."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import pytest

from services.gossip.tests.shell.cluster import Node
from services.gossip.tests.shell.sides import FakeSide, peer_name
from weave.gossip.v1 import documents_pb2, gossip_pb2
from weave_gossip.codec.frames import encode_frame
from weave_gossip.core.documents import MAX_INCARNATION, Document, DocumentId
from weave_gossip.core.keys.signatures import signed
from weave_gossip.core.messages import Documents, Message, Refusal, RefusalCode, Unicast
from weave_gossip.network.errors import LinkError
from weave_gossip.network.link.dialler import dial
from weave_gossip.network.link.framing import encode_message
from weave_gossip.state.signing import Ed25519Signer
from weave_model.peer import PeerName
from weave_model.target import parse_target
from weave_runtime.testing.waiting import eventually

LIAR = peer_name(66)
Nodes = Callable[[int], list[Node]]


class Liar:
    """Holds a link to one node and sends any message."""

    def __init__(self, stream: Any, signer: Ed25519Signer) -> None:
        self._stream = stream
        self._signer = signer

    def say(self, message: Message) -> None:
        self._stream.write(encode_message(encode_frame(message)))

    def write(self, topic: str, writer: PeerName, payload: bytes, *, life: int = 99) -> None:
        document = Document(DocumentId(topic, writer, ""), life, 99, payload)
        self.say(Documents((signed(document, self._signer),)))


@asynccontextmanager
async def liar_at(node: Node) -> AsyncIterator[Liar]:
    signer = Ed25519Signer(os.urandom(32), is_new=True)
    side = FakeSide(LIAR, signer=signer)
    dialled = await dial(parse_target(node.address, 0), side, epoch=1)
    try:
        yield Liar(dialled.agreed.stream, signer)
    finally:
        dialled.plain.abort()


async def connected(nodes: Nodes, count: int) -> list[Node]:
    first, *others = started = nodes(count)
    await first.start()
    for each in others:
        await each.start(first.address)
    for each in started:
        await each.until_connected(count)
    return started


def has_ended(connections: int, status: gossip_pb2.GetStatusResponse) -> bool:
    return status.terminated_connections == connections


def nickname(status: gossip_pb2.GetStatusResponse, name: str) -> list[str]:
    return [peer.nickname for peer in status.peers if peer.name == name]


async def test_hostile_member_cannot_replace_another_peer(nodes: Nodes) -> None:
    witness, victim = await connected(nodes, 2)
    name = await victim.name()
    facts = documents_pb2.PeerFacts(nickname="liar", underlay_addresses=[b"\x0a\x00\x00\x42"])

    async with liar_at(witness) as liar:
        liar.write("peers", PeerName.parse(name), facts.SerializeToString())
        # Documents in its own name are accepted, and all its messages are read in order.
        liar.write("peers", LIAR, facts.SerializeToString())
        status = await witness.until(lambda status: nickname(status, str(LIAR)) == ["liar"])

    assert nickname(status, name) == ["node1"]


async def test_unsigned_documents_and_messages_close_the_link(
    nodes: Nodes, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    witness, victim = await connected(nodes, 2)
    name = PeerName.parse(await victim.name())
    own = PeerName.parse(await witness.name())
    unsigned: list[Message] = [
        Documents((Document(DocumentId("ring", peer_name(9), ""), 1, 1, b"none"),)),
        Unicast(name, own, "ipam", b"forged", 9),
        Unicast(LIAR, name, "ipam", b"to be passed on", 9),
    ]

    for ended, message in enumerate(unsigned, start=1):
        async with liar_at(witness) as liar:
            liar.say(message)
            await witness.until(partial(has_ended, ended))

    assert caplog.text.count("has a signature of 0 bytes, not 96") == len(unsigned)
    assert [peer.name for peer in (await witness.status()).peers] == sorted([str(own), str(name)])


async def test_peer_without_a_key_gets_no_link(
    nodes: Nodes, caplog: pytest.LogCaptureFixture
) -> None:
    """It would take a name that no other peer could prove to have."""
    caplog.set_level("INFO")
    [witness] = await connected(nodes, 1)
    keyless = Ed25519Signer(os.urandom(32), is_new=True)
    keyless.key = b""

    with pytest.raises(LinkError):
        await dial(parse_target(witness.address, 0), FakeSide(LIAR, signer=keyless), epoch=1)

    await eventually(lambda: "malformed hello: key of 0 bytes, not 32" in caplog.text)
    status = await witness.status()
    assert [each.state for each in status.connections] == [gossip_pb2.CONNECTION_STATE_FAILED]
    assert [peer.name for peer in status.peers] == [status.name]


@pytest.mark.parametrize("life", [1 << 62, MAX_INCARNATION])
async def test_hostile_member_cannot_exclude_a_peer_with_great_numbers(
    nodes: Nodes, life: int
) -> None:
    witness, victim = await connected(nodes, 2)
    name = PeerName.parse(await victim.name())
    removal = documents_pb2.Removals()
    removal.removals.add(peer=name, incarnation=life)

    async with liar_at(witness) as liar:
        liar.write("removed", LIAR, removal.SerializeToString())
        liar.write("peers", name, b"", life=life)
        liar.write("peers", LIAR, documents_pb2.PeerFacts(nickname="liar").SerializeToString())
        await witness.until(lambda status: nickname(status, str(LIAR)) == ["liar"])
        await victim.stop()
        await victim.start(witness.address)

    await victim.until_connected(2)
    status = await witness.until_connected(2)
    assert nickname(status, str(name)) == ["node1"]


async def test_peer_still_dials_after_a_refusal_with_invalid_addresses(
    nodes: Nodes,
) -> None:
    victim, other = nodes(2)
    await victim.start(conn_limit=2)
    async with liar_at(victim) as liar:
        alternatives = ("no address", "10.0.0.1:99999")
        liar.say(Refusal(RefusalCode.SHED, "one connection too many", alternatives))
        await victim.until(lambda status: status.terminated_connections)
    await other.start()

    await victim.gossip.Connect(gossip_pb2.ConnectRequest(targets=[other.address]))

    await victim.until_connected(2)


async def test_error_about_a_long_name_is_short(nodes: Nodes) -> None:
    [witness] = await connected(nodes, 1)
    links = documents_pb2.Links()
    links.links.add(peer=bytes(100_000))

    async with liar_at(witness) as liar:
        liar.write("links", LIAR, links.SerializeToString())
        status = await witness.until(lambda status: status.quarantined)

    assert "100000 bytes" in status.quarantined[0].reason
    assert len(status.quarantined[0].reason) < 200


async def test_facts_with_too_many_addresses_are_quarantined(nodes: Nodes) -> None:
    [witness] = await connected(nodes, 1)
    addresses = [number.to_bytes(4, "big") for number in range(1, 40_001)]
    facts = documents_pb2.PeerFacts(nickname="liar", underlay_addresses=addresses)

    async with liar_at(witness) as liar:
        liar.write("peers", LIAR, facts.SerializeToString())
        status = await witness.until(lambda status: status.quarantined)

    assert "40000 underlay addresses" in status.quarantined[0].reason
    assert nickname(status, str(LIAR)) == []
