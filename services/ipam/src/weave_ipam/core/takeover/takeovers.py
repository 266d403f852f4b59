"""Runs the parts of the takeover when they are due, and answers the claims of other peers."""

from __future__ import annotations

import random
from collections.abc import Mapping
from dataclasses import replace

from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.ring.lives import Lives
from weave_ipam.core.ring.own_life import OwnLife
from weave_ipam.core.ring.view import Title
from weave_ipam.core.takeover.claimant import Claimant
from weave_ipam.core.takeover.fence_check import FenceCheck
from weave_ipam.core.takeover.recorder import Recorder
from weave_ipam.core.takeover.removals import Removals
from weave_ipam.core.values.clock import earlier
from weave_ipam.core.values.documents import Acknowledgement, ClaimQuestion
from weave_ipam.core.values.effects import Effect, SendMessage
from weave_ipam.core.values.peers import Peers
from weave_model.peer import PeerName
from weave_model.prefix import Family, cover, intersect
from weave_model.ring import Epoch

# A message has room for this many blocks. If there are more, the answer names the whole claim.
MAX_OWNED = 2048


class Takeovers:
    """The life of this peer, its claims and its removals."""

    def __init__(
        self,
        peers: Peers,
        lives: Lives,
        pools: Mapping[Family, Pool],
        rng: random.Random,
        effects: list[Effect],
    ) -> None:
        self._peers = peers
        self._lives = lives
        self._pools = pools
        self._effects = effects
        self.own_life = OwnLife(peers, lives, rng, effects)
        self.claimants = {
            family: Claimant(pool, peers, lives, rng, effects) for family, pool in pools.items()
        }
        self._is_claiming = False
        self.fence_check = FenceCheck(peers, lives, self.own_life, rng, effects)
        claimants = tuple(self.claimants.values())
        self.removals = Removals(peers, lives, claimants, effects)
        self.recorder = Recorder(peers, tuple(pools.values()), claimants, rng, effects)

    def step(self, now: float, *, may_claim: bool) -> bool:
        """Continues claims and removals. Returns whether the own document must be written."""
        moved = False
        self._is_claiming = may_claim and self.own_life.epoch is not None
        if self._is_claiming:
            for claimant in self.claimants.values():
                moved |= claimant.step(now)
            self.removals.step()
            self.fence_check.step(now)
        return moved

    def deadline(self) -> float | None:
        """Returns the time of the next `step`. None: no step is needed before the next input."""
        first = self.fence_check.deadline
        for claimant in self.claimants.values():
            first = earlier(first, claimant.deadline)
        first = earlier(self.recorder.deadline, first if self._is_claiming else None)
        return earlier(self.own_life.deadline, first)

    def asked(self, source: PeerName, question: ClaimQuestion) -> None:
        """Another peer asks about its claim. This peer answers only if it knows its own life.

        If this peer has another range, it does not answer. Its operator may have given it a wrong
        range by mistake, and its pods still use addresses of the former one. Or the claimant has a
        wider range, whose added space this node cannot reach yet.
        """
        life = self.own_life
        epoch = self._lives.before(self._peers.me) if life.has_left else life.epoch
        pool = self._pools.get(question.within.family)
        if epoch is None or (pool is not None and pool.options.universe != question.within):
            return
        answer: Acknowledgement | None = Acknowledgement(question.within, question.number, epoch)
        if pool is not None:
            answer = acknowledge(question, source, epoch, pool, self.claimants[pool.family])
        if answer is not None:
            # The next life of a peer that has left is not registered, so it must get no address.
            answer = replace(answer, used=()) if life.has_left else answer
            self._effects.append(SendMessage(source, answer))


def acknowledge(
    question: ClaimQuestion, source: PeerName, epoch: Epoch, pool: Pool, claimant: Claimant
) -> Acknowledgement | None:
    """Returns the answer of this peer to the claim of `source`. None: the document with this claim
    has not arrived yet.

    The answer promises that this peer takes no block inside the claim. It can only keep this
    promise if it has the document. `epoch` is the life of this peer. If both peers claim the same
    space, the peer with the lower name gets it.
    """
    document, view = pool.ring.replicas.documents.get(source), pool.ring.view
    claim = document.claim if document is not None else None
    if view is None or claim is None or claim.number != question.number:
        return None
    owned = [
        part
        for prefix in claim.prefixes
        for segment in view.within(prefix)
        if segment.owner != source or segment.title is not Title.LISTED
        for part in cover(pool.family, segment.start, segment.end)
    ]
    if claimant.round is not None:
        owned += claimant.round.rival(claim.prefixes, wins=pool.me < source)
    owned = intersect(claim.prefixes, owned)
    named = claim.prefixes if len(owned) > MAX_OWNED else tuple(owned)
    used = intersect(claim.prefixes, pool.space.conflicting_prefixes())
    return Acknowledgement(question.within, claim.number, epoch, named, tuple(used))
