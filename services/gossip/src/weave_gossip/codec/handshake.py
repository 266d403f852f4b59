"""Converts Greeting, Hello, Verdict, PathProof and Refusal to bytes and back.

Each `decode_` function raises ValueError for bytes that are not such a message.
"""

from __future__ import annotations

from google.protobuf.message import DecodeError, Message

from weave.mesh.v1 import mesh_pb2
from weave_gossip.codec.greeting import Greeting
from weave_gossip.codec.identity import check_identity, read_universes
from weave_gossip.codec.text import MAX_NICKNAME, MAX_REASON
from weave_gossip.core.keys.signatures import KEY_BYTES
from weave_gossip.core.messages import Hello, Refusal, RefusalCode
from weave_model.peer import PeerName
from weave_model.text import printable

_KNOWN_CODES = frozenset(map(int, RefusalCode))
# Addresses that a refused peer may try instead. A few are enough.
_MAX_ALTERNATIVES = 8
_MAX_VERSION = 64


def encode_greeting(greeting: Greeting) -> bytes:
    """The bytes for the wire and for the greeting digest."""
    return mesh_pb2.Greeting(
        magic=greeting.magic,
        min_protocol=greeting.min_protocol,
        max_protocol=greeting.max_protocol,
        cluster_id=greeting.cluster_id,
        key_ids=greeting.key_ids,
        nonce=greeting.nonce,
        secret_optional=greeting.secret_optional,
        datagram_port=greeting.datagram_port,
        datagram_peer=greeting.datagram_peer or b"",
        datagram_tls=greeting.datagram_tls,
        software_version=greeting.software_version,
    ).SerializeToString()


def decode_greeting(data: bytes) -> Greeting:
    """Reads a greeting. `judge` checks its values."""
    message = mesh_pb2.Greeting()
    _parse(message, data)
    return Greeting(
        magic=message.magic,
        min_protocol=message.min_protocol,
        max_protocol=message.max_protocol,
        cluster_id=message.cluster_id,
        key_ids=tuple(message.key_ids),
        nonce=message.nonce,
        secret_optional=message.secret_optional,
        datagram_port=message.datagram_port,
        datagram_peer=PeerName(message.datagram_peer) if message.datagram_peer else None,
        datagram_tls=message.datagram_tls,
        software_version=printable(message.software_version[:_MAX_VERSION]),
    )


def encode_hello(hello: Hello, greeting_digest: bytes) -> bytes:
    """The Hello of this side, with the digest of both greetings."""
    return mesh_pb2.Hello(
        name=hello.name,
        nickname=hello.nickname,
        incarnation=hello.incarnation,
        instance=hello.instance,
        node_uid=hello.node_uid,
        cluster_uid=hello.cluster_uid,
        features=hello.features,
        universes=hello.universes,
        underlay_addresses=hello.underlay_addresses,
        listen_port=hello.listen_port,
        greeting_digest=greeting_digest,
        link_epoch=hello.link_epoch,
        key=hello.key,
        proof=hello.proof,
    ).SerializeToString()


def decode_hello(data: bytes) -> tuple[Hello, bytes] | Refusal:
    """The other side's Hello and greeting digest, or the refusal that it sent instead."""
    message = mesh_pb2.Hello()
    _parse(message, data)
    if not message.name and (refusal := _refusal_in_place_of(data)):
        return refusal
    check_identity(message)
    if len(message.key) != KEY_BYTES:
        raise ValueError(f"key of {len(message.key)} bytes, not {KEY_BYTES}")
    if not 0 < message.listen_port < 1 << 16:
        raise ValueError(f"listen port {message.listen_port}")
    hello = Hello(
        name=PeerName(message.name),
        nickname=printable(message.nickname[:MAX_NICKNAME]),
        incarnation=message.incarnation,
        instance=message.instance,
        listen_port=message.listen_port,
        link_epoch=message.link_epoch,
        node_uid=printable(message.node_uid[:MAX_NICKNAME]),
        cluster_uid=printable(message.cluster_uid[:MAX_NICKNAME]),
        features=tuple(message.features),
        universes=read_universes(message),
        underlay_addresses=tuple(message.underlay_addresses),
        key=message.key,
        proof=message.proof,
    )
    return hello, message.greeting_digest


def encode_verdict(refusal: Refusal | None) -> bytes:
    """The verdict: accepted (None) or refused."""
    if refusal is None:
        return mesh_pb2.Verdict(accepted=True).SerializeToString()
    return mesh_pb2.Verdict(refusal=refusal_to_proto(refusal)).SerializeToString()


def decode_verdict(data: bytes) -> Refusal | None:
    """Reads a verdict. None: accepted."""
    message = mesh_pb2.Verdict()
    _parse(message, data)
    if message.accepted:
        return None
    if not message.HasField("refusal"):
        return Refusal(RefusalCode.UNSPECIFIED, "the peer refused and gave no reason")
    return refusal_from_proto(message.refusal)


def encode_path_proof(signature: bytes) -> bytes:
    """The proof that this peer asks for a TCP path."""
    return mesh_pb2.PathProof(signature=signature).SerializeToString()


def decode_path_proof(data: bytes) -> bytes:
    """The signature, which is not checked yet."""
    message = mesh_pb2.PathProof()
    _parse(message, data)
    return message.signature


def encode_refusal(refusal: Refusal) -> bytes:
    """A refusal that is sent instead of a Hello."""
    return refusal_to_proto(refusal).SerializeToString()


def refusal_to_proto(refusal: Refusal) -> mesh_pb2.Refusal:
    """The refusal inside verdicts and `close` frames."""
    return mesh_pb2.Refusal(
        code=mesh_pb2.RefusalCode.ValueType(refusal.code),
        reason=refusal.reason[:MAX_REASON],
        alternatives=refusal.alternatives[:_MAX_ALTERNATIVES],
    )


def refusal_from_proto(message: mesh_pb2.Refusal) -> Refusal:
    """Reads a refusal. An unknown code becomes UNSPECIFIED, and the sentence stays."""
    code = RefusalCode(message.code) if message.code in _KNOWN_CODES else RefusalCode.UNSPECIFIED
    return Refusal(
        code,
        printable(message.reason[:MAX_REASON]) or code.name.lower().replace("_", " "),
        tuple(printable(text[:MAX_NICKNAME]) for text in message.alternatives[:_MAX_ALTERNATIVES]),
    )


def _refusal_in_place_of(data: bytes) -> Refusal | None:
    message = mesh_pb2.Refusal()
    try:
        _parse(message, data)
    except ValueError:
        return None
    return refusal_from_proto(message) if message.code or message.reason else None


def _parse(message: Message, data: bytes) -> None:
    try:
        message.ParseFromString(data)
    except DecodeError as error:
        raise ValueError(f"not a valid {type(message).__name__}") from error
