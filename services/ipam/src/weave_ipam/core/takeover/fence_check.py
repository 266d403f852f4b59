"""Writes records again that Coordination has lost: fences, and the registration of this peer.

A removed peer that comes back learns from its fence that other peers own its old addresses now. And
a peer that was off for long learns from fences which peers to ask. So the others look now and then
whether Coordination still has them.
"""

from __future__ import annotations

import random

from weave_ipam.core.ring.lives import Lives
from weave_ipam.core.ring.own_life import OwnLife
from weave_ipam.core.values.documents import Fence
from weave_ipam.core.values.effects import Effect, ReadFence
from weave_ipam.core.values.peers import Peers
from weave_model.peer import PeerName

# On average, one of the peers looks after this time.
CHECK_S = 10.0


class FenceCheck:
    """Reads the newest fence now and then, which an old copy of Coordination lacks first. A new
    peer may know and repair only that one, so this peer also reads a random older fence. If one of
    the two is lost, it reads all others.

    `deadline` is the time of the next `step`. None: there was no step yet.
    """

    def __init__(
        self,
        peers: Peers,
        lives: Lives,
        own_life: OwnLife,
        rng: random.Random,
        effects: list[Effect],
    ) -> None:
        self.deadline: float | None = None
        self._peers = peers
        self._lives = lives
        self._own_life = own_life
        self._rng = rng
        self._effects = effects
        self._asked: PeerName | None = None
        # The peers whose fence may be lost, too. The last one is next.
        self._doubtful: list[PeerName] = []
        self._is_sample = True

    def step(self, now: float) -> None:
        """Reads the next fence if it is due."""
        if self.deadline is None:
            self.deadline = now + self._pause()
        if now < self.deadline:
            return
        self.deadline = now + self._pause()
        if not self._doubtful:
            self._own_life.register()
            removed, self._is_sample = self._lives.last_removed(self._peers.me), True
            self._doubtful = self._rng.sample(removed[1:], int(len(removed) > 1)) + removed[:1]
        if self._doubtful:
            self._asked = self._doubtful.pop()
            self._effects.append(ReadFence(self._asked))

    def read(self, peer: PeerName, fence: Fence | None) -> None:
        """Takes a fence from Coordination, or None, and writes it again if it is lost."""
        if peer != self._asked:
            return
        self._asked = None
        if self._lives.repair(peer, fence, self._peers.me) and self._is_sample:
            removed, self._is_sample = self._lives.last_removed(self._peers.me), False
            self._doubtful = [each for each in reversed(removed) if each != peer]
        if self._doubtful:
            self.deadline = 0.0

    def _pause(self) -> float:
        """The more peers there are, the less often each of them looks."""
        return CHECK_S * (1 + len(self._peers.reachable)) * (0.5 + self._rng.random())
