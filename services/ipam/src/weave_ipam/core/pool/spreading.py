"""Spreads the free addresses over a few peers.

Grants are small, so the first node of a cluster would keep nearly the whole range. While it is off,
no other node could grow. So it passes quarters on to peers that have stayed for a while.
"""

from __future__ import annotations

from collections.abc import Mapping

from weave_ipam.core.pool.space import Space
from weave_ipam.core.values.peers import Peers
from weave_model.peer import PeerName
from weave_model.prefix import Prefix

# Nodes of an autoscaler often go sooner, and would take the block with them.
STAYED_S = 600.0
# The first quarter cannot wait so long: no other peer has any reserve.
FIRST_S = 60.0
# In a smaller subnet, ordinary grants already are a large part.
_SMALLEST_SUBNET = 1024


class Spreading:
    """Chooses the peer that gets a quarter of the default subnet without asking."""

    def __init__(self, subnet: Prefix, space: Space, peers: Peers) -> None:
        self.size = subnet.size // 4
        # The time of the next look. None while this peer has nothing to pass on, or is alone.
        self.deadline: float | None = None
        self._subnet = subnet
        self._space = space
        self._peers = peers
        # The peers that were reachable at each look since the time beside them.
        self._since: dict[PeerName, float] = {}

    def is_due(self, now: float) -> bool:
        """Whether the caller must `choose` now."""
        if self.deadline is not None:
            return now >= self.deadline
        return bool(self._peers.reachable) and self._has_plenty(self._space.free_count())

    def choose(self, owned: Mapping[PeerName, int], now: float) -> PeerName | None:
        """`owned` has the number of addresses of each peer that may get a block."""
        self._since = {peer: self._since.get(peer, now) for peer in self._peers.reachable}
        free = self._space.free_count()
        stayed_s = FIRST_S if free > self._subnet.size - self.size // 2 else STAYED_S
        self.deadline = now + stayed_s / 2 if self._since else None
        if not self._has_plenty(free):
            self.deadline, self._since = None, {}
        stayed = [
            (since, peer)
            for peer, since in self._since.items()
            if now - since >= stayed_s and 0 < owned.get(peer, 0) < self.size // 2
        ]
        has_plenty = self._has_plenty(self._space.usable_count(self._subnet))
        return min(stayed)[1] if stayed and has_plenty else None

    def _has_plenty(self, free: int) -> bool:
        return self._subnet.size >= _SMALLEST_SUBNET and free > self.size * 3 // 2
