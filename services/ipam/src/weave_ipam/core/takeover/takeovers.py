"""All parts of the takeover behind one interface. They run when something changed or is due."""

from __future__ import annotations

import random
from collections.abc import Iterable, Mapping

from weave_ipam.core.documents import Acknowledgement, ClaimQuestion, Fence
from weave_ipam.core.effects import Effect, ReadFence, SendMessage
from weave_ipam.core.peers import Peers
from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.ring.lives import Lives, OwnLife
from weave_ipam.core.ring.view import Title
from weave_ipam.core.takeover.claimant import Claimant
from weave_ipam.core.takeover.fence_check import FenceCheck
from weave_ipam.core.takeover.removals import Removals
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, cover, intersect
from weave_model.ring import Ended, Epoch

# A message has room for this many blocks. If there are more, the answer names the whole claim.
MAX_OWNED = 4096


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
        self._claimants = {
            family: Claimant(pool, peers, lives, rng, effects) for family, pool in pools.items()
        }
        self._is_claiming = False
        self._fence_check = FenceCheck(peers, lives, self.own_life, rng, effects)
        rings = {family: (pool.ring, self._claimants[family]) for family, pool in pools.items()}
        self.removals = Removals(peers, lives, rings, effects)

    def step(self, now: float, *, may_claim: bool) -> bool:
        """Continues the claims and the removals. Returns whether the document of this peer has
        changed or must change."""
        moved = False
        self._is_claiming = may_claim and self.own_life.epoch is not None
        if self._is_claiming:
            for claimant in self._claimants.values():
                moved |= claimant.step(now)
            self.removals.step()
            self._fence_check.step(now)
        return moved

    def deadline(self) -> float | None:
        """Returns the time of the next `step`. None: no step is needed before the next input."""
        deadlines = [self.own_life.deadline]
        if self._is_claiming:
            deadlines += [each.deadline for each in self._claimants.values()]
            deadlines.append(self._fence_check.deadline)
        planned = [when for when in deadlines if when is not None]
        return min(planned) if planned else None

    def claim_at_once(self, family: Family, within: list[Prefix]) -> None:
        """Makes the next `step` claim the space inside `within` that has no owner."""
        self._claimants[family].want(within)

    def claim_again(self) -> None:
        """Drops all acknowledgements. Their senders may have got a document of another machine with
        this name, which lacks the claim."""
        for claimant in self._claimants.values():
            claimant.restart()

    def troubles(self, family: Family) -> str:
        """Returns a text with the reason if a claim cannot end, so that space stays unused. Empty
        if there is no such claim."""
        size = sum(prefix.size for prefix in self._pools[family].ring.unowned())
        waits = self.removals.missing() if size else ""
        return f"{size} IPs without an owner are unused: waiting for {waits}" if waits else ""

    def leave(self, receiver: PeerName) -> None:
        """Ends the life of this peer permanently. It has granted all its blocks to `receiver`.
        Claims do not wait for it any more."""
        ended = self.own_life.leave(receiver)
        for pool in self._pools.values():
            pool.ring.claim(None, (ended,))

    def asked(self, source: PeerName, question: ClaimQuestion) -> None:
        """Another peer asks about its claim. This peer answers only if it knows its own life.

        If this peer has another range, it does not answer. Its operator may have given it a wrong
        range by mistake, and its pods still use addresses of the former one.
        """
        epoch = (
            self._lives.before(self._peers.me) if self.own_life.has_left else self.own_life.epoch
        )
        pool = self._pools.get(question.within.family)
        if epoch is None or (pool is not None and pool.options.universe != question.within):
            return
        answer: Acknowledgement | None = Acknowledgement(question.within, question.number, epoch)
        if pool is not None:
            claimant = self._claimants[pool.family]
            answer = acknowledge(question, source, epoch, pool, claimant)
        if answer is not None:
            self._effects.append(SendMessage(source, answer))

    def acknowledged(self, source: PeerName, message: Acknowledgement) -> None:
        """Another peer has answered a question about a claim."""
        claimant = self._claimants.get(message.within.family)
        if claimant is not None:
            claimant.acknowledge(source, message)

    def fence_read(self, peer: PeerName, fence: Fence | None) -> None:
        """Coordination has returned the fence of a peer. None: the peer has none."""
        if peer == self._peers.me:
            self.own_life.read(fence)
        else:
            self.removals.read(peer, fence)
            self._fence_check.read(peer, fence)
            for claimant in self._claimants.values():
                claimant.fence_read(peer, fence)
            if fence is not None:
                self._lives.fence_read(fence)

    def fence_written(self, fence: Fence) -> None:
        """Coordination has stored a fence of this peer's."""
        if fence.peer == self._peers.me:
            self.own_life.written()
        else:
            self.removals.written(fence)

    def fence_raced(self, peer: PeerName) -> None:
        """The current fence has another epoch than expected. This peer reads it next."""
        if peer == self._peers.me:
            self._effects.append(ReadFence(peer))
        else:
            self.removals.raced(peer)

    def fence_failed(self, peer: PeerName, reason: str, now: float) -> None:
        """The shell cannot reach Coordination."""
        if peer == self._peers.me:
            self.own_life.failed(now)
        else:
            self.removals.failed(peer, reason)

    def returned(self, claim: int, lives: Iterable[Ended]) -> None:
        """Coordination has returned the removed peers that are back, with their current lives."""
        epochs = {each.peer: each.epoch for each in lives}
        for claimant in self._claimants.values():
            claimant.returned(claim, epochs)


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
    if pool.me < source:
        owned += claimant.free
    else:
        claimant.give_way(claim.prefixes)
    owned = intersect(claim.prefixes, owned)
    if len(owned) > MAX_OWNED:
        owned = list(claim.prefixes)
    used = intersect(claim.prefixes, pool.space.conflicting_prefixes())
    return Acknowledgement(question.within, claim.number, epoch, tuple(owned), tuple(used))
