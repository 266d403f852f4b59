"""A peer behind NAT proves its name, because the other node does not know the gateway's address."""

from __future__ import annotations

from collections.abc import Callable, Container
from typing import NamedTuple

from weave_gossip.codec.handshake import decode_path_proof, encode_path_proof, encode_verdict
from weave_gossip.core.messages import Refusal, RefusalCode
from weave_gossip.network.link.framing import (
    MAX_GREETING_BYTES,
    PlainStream,
    encode_message,
    read_message,
)
from weave_gossip.network.link.handshake import Greeted, Side, step
from weave_gossip.state.signing import is_signed, path_bytes
from weave_model.peer import PeerName


class Member(NamedTuple):
    """The public key of a known peer, and its own addresses."""

    key: bytes
    hosts: Container[str]


# None: the peer is unknown.
Members = Callable[[PeerName], Member | None]


def prove(plain: PlainStream, side: Side, greeted: Greeted, listener: PeerName) -> None:
    """Sends the proof. It fits only this connection and this listener."""
    signature = side.sign(path_bytes(side.own_hello(0).name, listener, greeted.digest))
    plain.write(encode_message(encode_path_proof(signature)))


async def check_proof(
    plain: PlainStream, side: Side, greeted: Greeted, key: bytes
) -> Refusal | None:
    """Asks the peer that the greeting names for its proof. None: it is signed with `key`. Raises
    LinkError."""
    assert greeted.datagram_peer is not None
    request = Refusal(RefusalCode.UNKNOWN_HOST, "the connection comes through a gateway")
    plain.write(encode_message(encode_verdict(request)))
    try:
        async with step("proof"):
            signature = decode_path_proof(await read_message(plain, MAX_GREETING_BYTES))
    except ValueError as error:
        return Refusal(RefusalCode.MALFORMED, f"malformed proof: {error}")
    signed = path_bytes(greeted.datagram_peer, side.own_hello(0).name, greeted.digest)
    if not is_signed(key, signature, signed):
        return Refusal(RefusalCode.TAMPERED, "the proof is not signed with the key of the peer")
    return None
