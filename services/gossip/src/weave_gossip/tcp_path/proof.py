"""A peer behind NAT proves its name, because the other node does not know the gateway's address."""

from __future__ import annotations

from collections.abc import Callable

from weave_gossip.codec.handshake import decode_path_proof, encode_path_proof, encode_verdict
from weave_gossip.core.messages import Refusal, RefusalCode
from weave_gossip.ed25519 import is_signed
from weave_gossip.errors import LinkError
from weave_gossip.link.framing import MAX_GREETING_BYTES, PlainStream, encode_message, read_message
from weave_gossip.link.handshake import Greeted, Side, step
from weave_gossip.signing import path_bytes
from weave_model.peer import PeerName

# The public key of a known peer. None: the peer is unknown.
KeyOf = Callable[[PeerName], bytes | None]


def prove(plain: PlainStream, side: Side, greeted: Greeted, listener: PeerName) -> None:
    """Sends the proof. It fits only this connection and this listener."""
    own = side.own_hello(0).name
    signature = side.sign(path_bytes(own, listener, greeted.digest))
    plain.write(encode_message(encode_path_proof(own, signature)))


async def ask_for_proof(
    plain: PlainStream, side: Side, greeted: Greeted, host: str, key_of: KeyOf
) -> PeerName | Refusal:
    """The peer that has connected from `host`, or why it gets no path. Raises LinkError."""
    unknown = Refusal(RefusalCode.UNKNOWN_HOST, f"no peer is known to have the address {host}")
    plain.write(encode_message(encode_verdict(unknown)))
    try:
        async with step("proof"):
            peer, signature = decode_path_proof(await read_message(plain, MAX_GREETING_BYTES))
    except ValueError as error:
        return Refusal(RefusalCode.MALFORMED, f"malformed proof: {error}")
    except LinkError as error:
        # A peer of an earlier release closes the connection.
        raise LinkError(unknown) from error
    key = key_of(peer)
    if key is None:
        return Refusal(RefusalCode.UNKNOWN_HOST, f"the peer {peer} at {host} is not known")
    if not is_signed(key, signature, path_bytes(peer, side.own_hello(0).name, greeted.digest)):
        return Refusal(RefusalCode.TAMPERED, f"the proof is not signed with the key of {peer}")
    return peer
