"""The values that all peers share in Coordination. `fence_book` describes the fences."""

from __future__ import annotations

from collections.abc import Iterable

from weave.ipam.v1 import ring_pb2
from weave_ipam.codec.values import MAX_EPOCH, genesis_from_proto, parse
from weave_ipam.core.values.documents import Registration
from weave_model.peer import PeerName
from weave_model.ring import Epoch, Genesis


def read_recorded_epoch(number: int) -> Epoch:
    """Checks the life in a fence or a registration. Raises ValueError.

    Peers count on from it, and a document with a life above the limit would lose all its routes.
    """
    if number >= MAX_EPOCH // 2:
        raise ValueError(f"epoch {number} is out of bounds")
    return Epoch(number)


def encode_genesis(genesis: Genesis) -> bytes:
    """Encodes the first ring, for the keys `ipam/genesis/4` and `/6` of Coordination."""
    return ring_pb2.Genesis(seeds=genesis.seeds).SerializeToString(deterministic=True)


def decode_genesis(payload: bytes) -> Genesis:
    """Decodes the first ring. Raises ValueError."""
    message = ring_pb2.Genesis()
    parse(message, payload)
    return genesis_from_proto(message)


def encode_returns(lives: Iterable[Registration]) -> bytes:
    """Encodes the value of the key `ipam/returns` of Coordination."""
    message = ring_pb2.Returns(
        lives=[ring_pb2.Registration(peer=p, epoch=e, nickname=name) for p, e, name in lives]
    )
    return message.SerializeToString(deterministic=True)


def decode_returns(payload: bytes) -> tuple[Registration, ...]:
    """Decodes the value of the key `ipam/returns`. Raises ValueError."""
    message = ring_pb2.Returns()
    parse(message, payload)
    return tuple(
        Registration(PeerName(each.peer), read_recorded_epoch(each.epoch), each.nickname)
        for each in message.lives
    )
