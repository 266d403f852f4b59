"""After some starts, a peer listens to the others before it uses its old blocks."""

from __future__ import annotations

import math
from collections.abc import Iterable

from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.values.clock import SteadyClock, earlier
from weave_ipam.core.values.peers import Peers

# If this peer runs on a copied disk, gossip finds the name collision within this time after its
# start. If this peer reaches no other peer, it starts to allocate after this time.
MEET_S = 3.0
# After the first contact, the other peers send their documents within this time. Then this peer
# knows if it was removed while its machine was off.
HEAR_S = 1.0
# A peer without files waits this long for a first contact, if it knows that there are other peers.
# It has no free addresses without them anyway. After this time an operator can remove dead peers.
SEARCH_S = 60.0


class Listening:
    """The wait for the first contact with another peer, and for its news.

    `has_rebooted` says that the machine was off since the last start.
    """

    def __init__(
        self, peers: Peers, pools: Iterable[Pool], clock: SteadyClock, *, has_rebooted: bool
    ) -> None:
        self._peers = peers
        self._rings = [pool.ring for pool in pools]
        self._clock = clock
        self._has_rebooted = has_rebooted
        # Whether this peer has run before although the store was empty. Addresses in use show that,
        # also the one of the node itself. So does the registration of a later life.
        self._has_lost_state = False
        # The time of the first contact with another peer.
        self._met_at: float | None = None
        # The time at which gossip delivered its first list of peers. The waits count from here.
        self._began_at: float | None = None
        # Until this time, another machine may have the name of this peer. None: it has not.
        self._doubt_ends_at: float | None = math.inf

    def lost_state(self) -> None:
        """This peer has run before, although its store was empty."""
        self._has_lost_state = True

    def step(self) -> bool:
        """Notes what gossip has reported. Returns whether `doubts_name` has just ended."""
        peers, now = self._peers, self._clock.now
        if self._met_at is None and peers.has_met_others:
            self._met_at = now
        if peers.collision or not peers.is_told:
            self._doubt_ends_at = math.inf
        elif self._doubt_ends_at == math.inf:
            # The end of a collision may only be a restart of gossip, which must find it again.
            self._doubt_ends_at = now if self._began_at is None else now + MEET_S
        if self._began_at is None and peers.is_told:
            self._began_at = now
        is_over = self._doubt_ends_at is not None and now >= self._doubt_ends_at
        if is_over:
            self._doubt_ends_at = None
        return is_over

    @property
    def doubts_name(self) -> bool:
        """Whether another machine has the name of this peer, or gossip cannot know that yet."""
        return self._doubt_ends_at is not None

    @property
    def is_running(self) -> bool:
        """Whether this peer still waits. During a collision it refuses requests instead."""
        is_unsure = self.doubts_name and not self._peers.collision
        return is_unsure or self._is_meeting or self._awaits_news

    @property
    def deadline(self) -> float | None:
        """The time of the next `step`. None: no step is needed before the next input."""
        news_at = self._news_at if self._is_meeting or self._awaits_news else None
        end = earlier(self._doubt_ends_at, news_at)
        return end if end is not None and end < math.inf else None

    @property
    def _news_at(self) -> float:
        """The time at which this peer has heard all news, or stops waiting for them."""
        if self._met_at is not None:
            return self._met_at + HEAR_S
        return self._after(SEARCH_S if self._misses_others else MEET_S)

    def _after(self, seconds: float) -> float:
        return self._began_at + seconds if self._began_at is not None else math.inf

    @property
    def _misses_others(self) -> bool:
        """Whether this peer has lost its documents, and other peers may have them."""
        if not self._has_lost_state or all(ring.own is not None for ring in self._rings):
            return False
        peers = self._peers
        owners = [owner for ring in self._rings for owner in ring.owners]
        return any(peer != peers.me for peer in (*peers.names, *peers.registered, *owners))

    @property
    def _is_meeting(self) -> bool:
        peers = self._peers
        is_early = self._clock.now < self._after(MEET_S)
        # A disk that knows no other peer may be a copy on a machine that has just booted.
        may_meet = bool(peers.names) or self._has_rebooted
        return is_early and may_meet and not peers.has_met_others

    @property
    def _awaits_news(self) -> bool:
        """Whether the other peers may still send what this peer must know.

        After a reboot this is the end of its life. After a loss of state it is the document of this
        peer. Without it, the pods of this peer would lose their routes for some seconds.
        """
        awaits = (self._has_rebooted and self._met_at is not None) or self._has_lost_state
        return awaits and self._clock.now < self._news_at
