"""Selects the peers that this peer asks for blocks."""

from __future__ import annotations

import random
from dataclasses import dataclass

from weave_ipam.core.pool.advice import Advice
from weave_ipam.core.pool.block_requests import Donors
from weave_ipam.core.ring.ring import Ring
from weave_ipam.core.ring.view import Title, View
from weave_ipam.core.values.peers import Peers
from weave_model.peer import PeerName
from weave_model.prefix import Prefix


@dataclass(frozen=True, slots=True)
class _Owners:
    """The other owners of a prefix, each with the number of its addresses there."""

    sizes: dict[PeerName, int]
    # Whether each address has an owner, and this peer has listed all of its own ones.
    complete: bool
    # The number of addresses that no document lists.
    unlisted: int


class Candidates:
    """The peers that may have free addresses."""

    def __init__(self, ring: Ring, peers: Peers, advice: Advice, rng: random.Random) -> None:
        self._ring = ring
        self._peers = peers
        self._advice = advice
        self._rng = rng
        # The owners of some prefixes in the view `_seen`.
        self._owners: dict[Prefix, _Owners] = {}
        self._seen: View | None = None

    def within(self, prefix: Prefix) -> Donors:
        """Returns the peers that may have free addresses inside `prefix`."""
        view = self._ring.view
        if view is None:
            # This peer cannot vote. Its request makes another peer begin the election.
            peers = sorted(self._peers.reachable) if self._ring.initial.is_observer else []
            self._rng.shuffle(peers)
            return Donors(tuple(peers))
        if view is not self._seen:
            self._seen, self._owners = view, {}
        owners = self._owners.get(prefix)
        if owners is None:
            owners = self._owners[prefix] = _owners(view, prefix, self._peers.me)
        ranked = [
            (-self._supply(peer, size) * self._rng.random(), peer)
            for peer, size in owners.sizes.items()
            if self._peers.is_reachable(peer)
        ]
        ranked.sort()
        is_complete = owners.complete and len(ranked) == len(owners.sizes)
        is_partial = owners.unlisted > max(owners.sizes.values(), default=0)
        return Donors(tuple([peer for _, peer in ranked]), is_complete, is_partial)

    def _supply(self, peer: PeerName, size: int) -> int:
        free = self._advice.free(peer)
        # The count is rounded down by up to half, and may be older than the last grants.
        return size if free is None else min(size, 2 * free)


def _owners(view: View, prefix: Prefix, me: PeerName) -> _Owners:
    sizes: dict[PeerName, int] = {}
    rest = prefix.size
    is_listed = True
    for segment in view.within(prefix):
        if segment.title is Title.SHARE:
            # The document of this seed is on its way, and may show that it has little left.
            continue
        size = segment.end - segment.start
        rest -= size
        if segment.owner != me:
            sizes[segment.owner] = sizes.get(segment.owner, 0) + size
        else:
            is_listed &= segment.title is Title.LISTED
    return _Owners(sizes, is_listed and not rest, rest)
