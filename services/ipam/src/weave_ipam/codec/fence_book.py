"""All fences, in a fixed number of keys of Coordination.

Coordination never deletes a key, and a cluster that grows and shrinks removes nodes without end. So
fences share some keys, selected by the name of the removed peer. Each key keeps its newest fences.
A peer that was removed long before them learns of its removal from other peers.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from weave.ipam.v1 import ring_pb2
from weave_ipam.codec.coordination import (
    decode_returns,
    encode_returns,
    marker_of,
    read_recorded_epoch,
)
from weave_ipam.codec.values import parse
from weave_ipam.core.values.documents import Fence, Registration
from weave_model.peer import PeerName
from weave_model.ring import FIRST, Epoch

# All fences need about 80 KB, and 110 KB in a ConfigMap.
KEYS = 32
PREFIX = "ipam/reclaims/"
FENCES_PER_KEY = 128
# The key with the registered life of each peer.
RETURNS = "ipam/returns"
# Coordination's limit for a value is a little higher. It holds 1,000 peers with
# names of 42 characters, or 770 with names of 63.
MAX_RETURNS_BYTES = 60 << 10
# A peer that is in `RETURNS` may use this room for its next life.
_RESERVE_BYTES = 3 << 10
# Further peers register in one of these keys, which earlier releases do not read. Values of several
# keys can be joined to one. With all keys full, a ConfigMap has 850 KB of its 1 MiB.
OVERFLOW = tuple(f"{RETURNS}/{number}" for number in range(8))
# There, longer nicknames are left out, so that 5,000 peers always fit.
MAX_NICKNAME_BYTES = 80


def key_of(peer: PeerName) -> str:
    """The key of Coordination that has the fence of this peer."""
    return f"{PREFIX}{hashlib.sha256(peer).digest()[0] % KEYS}"


def overflow_of(peer: PeerName) -> str:
    """The key for the registration of this peer, if `RETURNS` has no room."""
    return OVERFLOW[hashlib.sha256(peer).digest()[0] % len(OVERFLOW)]


def latest(lives: Iterable[Registration]) -> dict[PeerName, Registration]:
    """The latest life of each peer. Of two entries for it, the one with holdings counts, or else
    the first one."""
    found: dict[PeerName, Registration] = {}
    for each in lives:
        first = found.setdefault(each.peer, each)
        if (first.epoch, bool(first.holdings)) < (each.epoch, bool(each.holdings)):
            found[each.peer] = each
    return found


def valid(lives: Iterable[Registration], marker: int) -> list[Registration]:
    """Returns the latest life of each peer, without holdings that name another marker.

    A peer that records no holdings rewrites only `RETURNS` when it starts, and drops its marker.
    """
    return [
        each._replace(holdings=None)
        if each.holdings and each.holdings.marker not in (0, marker)
        else each
        for each in latest(lives).values()
    ]


def find(value: bytes, peer: PeerName) -> Fence | None:
    """Finds the fence of a peer in the value of a key. Raises ValueError."""
    for fence in _fences(value):
        if fence.peer == peer:
            return Fence(peer, read_recorded_epoch(fence.epoch), PeerName(fence.claimant))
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
    return any(
        each.peer == fence.peer and each.epoch >= fence.epoch for each in decode_returns(returns)
    )


def fill(
    returns: bytes, wanted: Iterable[Registration]
) -> tuple[bytes, dict[str, list[Registration]]]:
    """Like `register`, for `RETURNS`. It drops no life, and also returns the lives that have no
    room, by their key in `OVERFLOW`. Holdings without room end the former ones of their peer."""
    known, size = latest(decode_returns(returns)), len(returns)
    rest: dict[str, list[Registration]] = {}
    for each in wanted:
        former = known.get(each.peer)
        if not _is_news(each, former):
            continue
        merged = _merged(each, former)
        growth = len(encode_returns([merged])) - len(encode_returns([former] if former else []))
        if size + growth <= MAX_RETURNS_BYTES + (_RESERVE_BYTES if former else 0):
            size += growth
            known.pop(each.peer, None)
            known[each.peer] = merged
        else:
            if former is not None and each.holdings is not None:
                known[each.peer] = former._replace(holdings=None)
            rest.setdefault(overflow_of(each.peer), []).append(short(each))
    return encode_returns(known.values(), marker_of(returns)), rest


def short(life: Registration) -> Registration:
    """Returns the registration in the form for `OVERFLOW`."""
    is_long = len(life.nickname.encode()) > MAX_NICKNAME_BYTES
    return life._replace(nickname="") if is_long else life


def register(returns: bytes, wanted: Iterable[Registration]) -> bytes:
    """Returns the value of a key with these lives, too. It is the same value if these or later
    lives are registered already. If there is no room, the newest holdings are dropped, and then the
    oldest registrations. Raises ValueError."""
    known = {each.peer: each for each in decode_returns(returns)}
    news = {
        each.peer: _merged(each, known.get(each.peer))
        for each in wanted
        if _is_news(each, known.get(each.peer))
    }
    if not news:
        return returns
    lives = [*(each for each in known.values() if each.peer not in news), *news.values()]
    excess = len(encode_returns(lives)) - MAX_RETURNS_BYTES
    for index, each in reversed(list(enumerate(lives))):
        if excess > 0 and each.holdings is not None:
            lives[index] = each._replace(holdings=None)
            excess -= len(encode_returns([each])) - len(encode_returns([lives[index]]))
    while len(value := encode_returns(lives)) > MAX_RETURNS_BYTES:
        lives = lives[1 + len(lives) // 16 :]
    return value


def life_of(returns: bytes, peer: PeerName) -> Epoch:
    """Returns the registered life of a peer, or the first one. Raises ValueError."""
    return max((each.epoch for each in decode_returns(returns) if each.peer == peer), default=FIRST)


def _is_news(wanted: Registration, known: Registration | None) -> bool:
    if known is None or known.epoch < wanted.epoch:
        return True
    return known.epoch == wanted.epoch and _merged(wanted, known) != known


def _merged(wanted: Registration, known: Registration | None) -> Registration:
    """A life keeps its nickname and its holdings until it names others."""
    if known is None or known.epoch != wanted.epoch:
        return wanted
    nickname, holdings = wanted.nickname or known.nickname, wanted.holdings or known.holdings
    return wanted._replace(nickname=nickname, holdings=holdings)


def drop(returns: bytes, fence: Fence) -> bytes:
    """Returns the value of a key without a life that this fence ends. Raises ValueError."""
    lives = decode_returns(returns)
    left = [each for each in lives if each.peer != fence.peer or each.epoch >= fence.epoch]
    return returns if left == list(lives) else encode_returns(left, marker_of(returns))


def _fences(value: bytes) -> list[ring_pb2.Fence]:
    message = ring_pb2.Fences()
    parse(message, value)
    return list(message.fences)
