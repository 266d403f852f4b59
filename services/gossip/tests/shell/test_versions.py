"""Peers of other releases. Recorded messages of protocol 1 keep their meaning, and fields of newer
releases are passed on unchanged.

frozen/protocol-1.json has messages of 0.1.0, the first release. frozen_values.py printed them. They
are not recorded again. If a test here fails, the change would break running meshes.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from pathlib import Path

import pytest

from services.gossip.tests.shell import frozen_values as values
from services.gossip.tests.shell.cluster import Node, errors
from services.gossip.tests.shell.scripted import ScriptedPeer
from weave.gossip.v1 import gossip_pb2
from weave.mesh.v1 import mesh_pb2
from weave_gossip.codec.facts import FactsCodec
from weave_gossip.codec.frames import decode_frame
from weave_gossip.codec.greeting import Greeting
from weave_gossip.codec.handshake import decode_greeting, decode_hello, decode_verdict
from weave_gossip.core.keys.signatures import KEY_BYTES, is_authentic
from weave_gossip.core.messages import Documents, Hello, Unicast
from weave_gossip.network.link.framing import PlainStream, encode_message, read_message
from weave_gossip.state.signing import Ed25519Signer, hello_bytes, is_signed

RECORDED: dict[str, bytes] = {
    name: bytes.fromhex(text)
    for name, text in json.loads(
        (Path(__file__).parent / "frozen" / "protocol-1.json").read_text()
    ).items()
}
CODEC = FactsCodec()
SIGNER = Ed25519Signer(os.urandom(KEY_BYTES), is_new=True)
Nodes = Callable[[int], list[Node]]
Dial = Callable[..., Awaitable[ScriptedPeer]]


def test_this_release_sends_the_recorded_messages() -> None:
    assert values.encoded() == RECORDED


@pytest.mark.parametrize("body", values.FRAMES)
def test_recorded_frames_are_decoded_to_the_same_values(body: str) -> None:
    assert decode_frame(RECORDED[f"frame {body}"]) == values.FRAMES[body]


def test_recorded_handshake_is_decoded_to_the_same_values() -> None:
    assert decode_greeting(RECORDED["greeting"]) == values.GREETING
    assert decode_hello(RECORDED["hello"]) == (values.HELLO, values.HELLO_DIGEST)
    assert decode_verdict(RECORDED["verdict accepted"]) is None
    assert decode_verdict(RECORDED["verdict refused"]) == values.LIMIT


def test_recorded_facts_are_decoded_to_the_same_values() -> None:
    assert CODEC.decode_facts(RECORDED["facts"]) == values.FACTS
    assert CODEC.decode_links(RECORDED["links"]) == values.LINKS
    assert CODEC.decode_removed(RECORDED["removed"]) == values.REMOVED


def test_recorded_signatures_are_valid() -> None:
    documents = decode_frame(RECORDED["frame documents"])
    forwarded = decode_frame(RECORDED["frame forwarded unicast"])
    hello, digest = decode_hello(RECORDED["hello"])  # type: ignore[misc]

    assert isinstance(documents, Documents)
    assert isinstance(forwarded, Unicast)
    assert isinstance(hello, Hello)
    assert all(is_authentic(document, SIGNER) for document in documents.documents)
    assert is_authentic(forwarded, SIGNER)
    assert is_signed(hello.key, hello.proof, hello_bytes(hello, digest))


@pytest.fixture
async def dial() -> AsyncIterator[Dial]:
    """`await dial(node, greeting, hello)`: a scripted peer with an accepted link."""
    peers: list[ScriptedPeer] = []

    async def make(
        node: Node,
        greeting: mesh_pb2.Greeting,
        hello: mesh_pb2.Hello,
        unknown: bytes = b"",
        signer: Ed25519Signer = SIGNER,
    ) -> ScriptedPeer:
        peer = await ScriptedPeer.dial(
            node.config.port,
            greeting.SerializeToString() + unknown,
            hello.SerializeToString() + unknown,
            signer,
        )
        peers.append(peer)
        return peer

    yield make
    for peer in peers:
        await peer.leave()


def greeting(**changes: int) -> mesh_pb2.Greeting:
    settings = {"magic": 0x57454156, "min_protocol": 1, "max_protocol": 1} | changes
    return mesh_pb2.Greeting(**settings)  # type: ignore[arg-type]


def hello(number: int, **changes: object) -> mesh_pb2.Hello:
    settings: dict[str, object] = {
        "name": bytes([2, 0, 0, 0, 0, number]),
        "nickname": f"scripted{number}",
        "incarnation": 1,
        "instance": bytes([number] * 8),
        "listen_port": 6783,
        "link_epoch": 1,
    }
    return mesh_pb2.Hello(**settings | changes)  # type: ignore[arg-type]


# Field 99 of any message.
UNKNOWN = b"\x9a\x06\x06future"


async def test_newer_peer_uses_the_older_protocol_with_us(nodes: Nodes, dial: Dial) -> None:
    [node] = nodes(1)
    await node.start()

    newer = await dial(
        node, greeting(max_protocol=7), hello(9, features=["from-the-future"]), UNKNOWN
    )
    # A frame body and a field that only the newer release knows.
    newer.say(UNKNOWN)
    newer.say(mesh_pb2.Frame(ping=mesh_pb2.Ping(nonce=5)).SerializeToString() + UNKNOWN)

    assert newer.verdict.accepted
    assert (await newer.hears("pong")).pong.nonce == 5
    status = await node.status()
    assert [each.state for each in status.connections] == [gossip_pb2.CONNECTION_STATE_ESTABLISHED]


async def test_next_protocol_accepts_a_recorded_peer_of_this_one(
    nodes: Nodes, dial: Dial, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Sends all recorded frames to the peer that they are for."""
    later = partial(Greeting, min_protocol=1, max_protocol=2)
    monkeypatch.setattr("weave_gossip.start.parts.Greeting", later)
    [node] = nodes(1)
    await node.start(cluster_id="blue", name=values.TWO)
    first = mesh_pb2.Greeting.FromString(RECORDED["greeting"])
    # A handshake with a secret cannot be recorded.
    first.ClearField("key_ids")

    said = mesh_pb2.Hello.FromString(RECORDED["hello"])
    old = await dial(node, first, said, signer=values.SIGNER_OF_ONE)
    for name, data in RECORDED.items():
        if name.startswith("frame ") and "close" not in name:
            old.say(data)
    old.say(mesh_pb2.Frame(ping=mesh_pb2.Ping(nonce=77)))

    assert old.verdict.accepted
    assert old.their_greeting.max_protocol == 2
    while (await old.hears("pong")).pong.nonce != 77:
        pass
    status = await node.status()
    assert [each.state for each in status.connections] == [gossip_pb2.CONNECTION_STATE_ESTABLISHED]
    assert status.terminated_connections == 0


async def test_peer_without_a_common_protocol_is_refused_with_the_reason(nodes: Nodes) -> None:
    [node] = nodes(1)
    await node.start()
    stream = PlainStream(*await asyncio.open_connection("127.0.0.1", node.config.port))
    newer = greeting(min_protocol=2, max_protocol=3)
    newer.software_version = "7.0.0"
    stream.write(encode_message(newer.SerializeToString()))
    await read_message(stream)
    refusal = mesh_pb2.Refusal.FromString(await read_message(stream))
    stream.abort()

    assert refusal.code == mesh_pb2.REFUSAL_CODE_PROTOCOL
    assert refusal.reason == (
        f"no common protocol version: here 1..1 (weave {(await node.status()).version}), "
        "there 2..3 (weave 7.0.0); upgrade this node"
    )


async def test_unknown_topics_and_fields_are_forwarded_unchanged(nodes: Nodes, dial: Dial) -> None:
    members = nodes(2)
    await members[0].start()
    await members[1].start(members[0].address)
    await members[1].until_connected(2)
    writer = await dial(members[0], greeting(), hello(9))
    reader = await dial(members[1], greeting(), hello(8))
    document = mesh_pb2.Document(
        id=mesh_pb2.DocumentId(topic="from-the-future", writer=hello(9).name, key="k"),
        incarnation=1,
        version=1,
        payload=b"opaque",
    )
    document.MergeFromString(UNKNOWN)
    document = writer.signed(document)

    writer.say(mesh_pb2.Frame(documents=mesh_pb2.Documents(documents=[document])))
    received = await reader.hears_document("from-the-future")

    assert received.SerializeToString() == document.SerializeToString()
    assert UNKNOWN in received.SerializeToString()


async def test_refusal_of_a_newer_release_keeps_its_text(nodes: Nodes, dial: Dial) -> None:
    [node] = nodes(1)
    await node.start()
    newer = await dial(node, greeting(), hello(9))

    refusal = mesh_pb2.Refusal(reason="the moon is\nfull")
    refusal.code = 99  # type: ignore[assignment]
    newer.say(mesh_pb2.Frame(close=refusal))

    await node.until(lambda status: status.terminated_connections == 1)


@pytest.mark.parametrize("we_dial", [False, True])
async def test_incompatible_peer_is_named_on_both_sides(nodes, caplog, we_dial):
    named = "2..2 (weave 7.0.0); upgrade this node"
    caplog.set_level("INFO")
    [node] = nodes(1)
    accepted = asyncio.Queue()
    async with await asyncio.start_server(lambda *ends: accepted.put(ends), "127.0.0.1") as server:
        if we_dial:
            await node.start(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
            stream = PlainStream(*await accepted.get())
        else:
            await node.start()
            stream = PlainStream(*await asyncio.open_connection("127.0.0.1", node.config.port))
        first = greeting(min_protocol=2, max_protocol=2)
        first.software_version = "7.0.0"
        stream.write(encode_message(first.SerializeToString()))
        await read_message(stream)
        told = decode_hello(await read_message(stream))
        stream.abort()

    assert named in told.reason
    await node.until(lambda status: any(named in each for each in errors(status)))
    assert named in caplog.text
