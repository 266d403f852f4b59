"""All fences, in a fixed number of keys of Coordination.

Coordination never deletes a key, and a cluster that grows and shrinks removes nodes without end. So
fences share some keys, selected by the name of the removed peer. Each key keeps its newest fences.
A peer that was removed long before them learns of its removal from other peers.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from weave.ipam.v1 import ring_pb2
from weave_ipam.codec.coordination import decode_returns, encode_returns
from weave_ipam.codec.values import parse
from weave_ipam.core.documents import Fence, Registration
from weave_model.peer import PeerName
from weave_model.ring import FIRST, Epoch

# All fences need about 300 KB, and 400 KB in a ConfigMap. The first hundred need 10 KB.
KEYS = 32
PREFIX = "ipam/reclaims/"
FENCES_PER_KEY = 128
# The key with the registered life of each peer.
RETURNS = "ipam/returns"
# Coordination's limit for a value is a little higher. It holds 1,000 peers with
# names of 42 characters, or 770 with names of 63.
MAX_RETURNS_BYTES = 60 << 10


def key_of(peer: PeerName) -> str:
    """The key of Coordination that has the fence of this peer."""
    return f"{PREFIX}{hashlib.sha256(peer).digest()[0] % KEYS}"


def find(value: bytes, peer: PeerName) -> Fence | None:
    """Finds the fence of a peer in the value of a key. Raises ValueError."""
    for fence in _fences(value):
        if fence.peer == peer:
            return Fence(peer, Epoch(fence.epoch), PeerName(fence.claimant))
    return None


def put(value: bytes, fence: Fence) -> bytes:
    """Returns the value with this fence. An earlier fence of the same peer is replaced. Raises
    ValueError.
    """
    others = [each for each in _fences(value) if each.peer != fence.peer]
    added = ring_pb2.Fence(peer=fence.peer, epoch=fence.epoch, claimant=fence.claimant)
    newest = others[-(FENCES_PER_KEY - 1) :]
    return ring_pb2.Fences(fences=[*newest, added]).SerializeToString(deterministic=True)


def is_back(returns: bytes, fence: Fence) -> bool:
    """Whether the removed peer has begun another life since this fence. Raises ValueError."""
    lives = {each.peer: each.epoch for each in decode_returns(returns)}
    return lives.get(fence.peer, -1) >= fence.epoch


def register(returns: bytes, wanted: Iterable[Registration]) -> bytes:
    """Returns the value of `RETURNS` with these lives, too. It is the same value if these or later
    lives are registered already. If there is no room, the oldest registrations are dropped. Raises
    ValueError."""
    known = {each.peer: each for each in decode_returns(returns)}
    news = {each.peer: each for each in wanted if _is_news(each, known.get(each.peer))}
    if not news:
        return returns
    lives = [*(each for each in known.values() if each.peer not in news), *news.values()]
    while len(value := encode_returns(lives)) > MAX_RETURNS_BYTES:
        lives = lives[1 + len(lives) // 16 :]
    return value


def life_of(returns: bytes, peer: PeerName) -> Epoch:
    """Returns the registered life of a peer, or the first one. Raises ValueError."""
    return next((each.epoch for each in decode_returns(returns) if each.peer == peer), FIRST)


def _is_news(wanted: Registration, known: Registration | None) -> bool:
    if known is None or known.epoch < wanted.epoch:
        return True
    return known.epoch == wanted.epoch and wanted.nickname not in ("", known.nickname)


def drop(returns: bytes, fence: Fence) -> bytes:
    """Returns the value of `RETURNS` without a life that this fence ends. Raises ValueError."""
    lives = decode_returns(returns)
    left = [each for each in lives if each.peer != fence.peer or each.epoch >= fence.epoch]
    return returns if left == list(lives) else encode_returns(left)


def _fences(value: bytes) -> list[ring_pb2.Fence]:
    message = ring_pb2.Fences()
    parse(message, value)
    return list(message.fences)
