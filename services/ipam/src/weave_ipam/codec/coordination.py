"""The values that all peers share in Coordination. `fence_book` describes the fences."""

from __future__ import annotations

from collections.abc import Iterable

from weave.ipam.v1 import ring_pb2
from weave_ipam.codec.values import (
    MAX_EPOCH,
    genesis_from_proto,
    parse,
    prefix_from_proto,
    prefixes_to_proto,
)
from weave_ipam.core.values.documents import Holdings, Registration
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


def encode_returns(lives: Iterable[Registration], marker: int = 0) -> bytes:
    """Encodes the value of the key `ipam/returns` of Coordination."""
    message = ring_pb2.Returns(lives=map(_registration_to, lives), marker=marker)
    return message.SerializeToString(deterministic=True)


def decode_returns(payload: bytes) -> tuple[Registration, ...]:
    """Decodes the value of the key `ipam/returns`. Raises ValueError."""
    message = ring_pb2.Returns()
    parse(message, payload)
    return tuple(map(_registration_from, message.lives))


def marker_of(payload: bytes) -> int:
    """Returns the marker in the value of the key `ipam/returns`, or 0. Raises ValueError."""
    message = ring_pb2.Returns()
    parse(message, payload)
    return message.marker


def _registration_to(life: Registration) -> ring_pb2.Registration:
    message = ring_pb2.Registration(peer=life.peer, epoch=life.epoch, nickname=life.nickname)
    if life.holdings is not None:
        message.holdings.stamp = life.holdings.stamp
        message.holdings.marker = life.holdings.marker
        message.holdings.blocks.extend(prefixes_to_proto(life.holdings.blocks))
        message.holdings.used.extend(prefixes_to_proto(life.holdings.used))
    return message


def _registration_from(message: ring_pb2.Registration) -> Registration:
    holdings = None
    if message.HasField("holdings"):
        blocks = tuple(map(prefix_from_proto, message.holdings.blocks))
        used = tuple(map(prefix_from_proto, message.holdings.used))
        holdings = Holdings(message.holdings.stamp, blocks, used, message.holdings.marker)
    epoch = read_recorded_epoch(message.epoch)
    return Registration(PeerName(message.peer), epoch, message.nickname, holdings)
