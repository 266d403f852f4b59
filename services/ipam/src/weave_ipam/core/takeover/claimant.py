"""Claims space without an owner. This peer takes it when all living peers have acknowledged.

A peer that does not answer may own a part of the space, so the claim waits for it. The peer comes
back, or it is removed, too.
"""

from __future__ import annotations

import random
from collections.abc import Collection, Iterable, Mapping
from itertools import chain

from weave_ipam.core.documents import Acknowledgement, ClaimQuestion, Fence
from weave_ipam.core.effects import (
    Effect,
    Note,
    ReadFence,
    ReadReturns,
    SendMessage,
    Severity,
    WriteFence,
)
from weave_ipam.core.peers import Peers
from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.ring.changes import give, take
from weave_ipam.core.ring.lives import Lives
from weave_ipam.core.takeover.round import ASK_AGAIN_S, Round
from weave_model.peer import PeerName
from weave_model.prefix import Prefix, intersect, overlap, subtract
from weave_model.ring import FIRST, Claim, Ended, Epoch, RingDocument

# A removed peer that still runs reads its fence within this time. Then it stops allocating.
SETTLE_S = 2.0
# Some space has no owner only because the owner's document has not arrived yet. So if no peer was
# removed recently, the peers wait this long before they claim space. Then they claim it one after
# the other, in the order of their names.
PATIENCE_S = 30.0
MAX_TURNS = 20
# A claim has at most this many blocks. The next claim takes the rest.
MAX_PREFIXES = 1024


class Claimant:
    """The claims of this peer for one family. `begun` is the number of claims so far, `done` the
    number of the last one that is over."""

    def __init__(
        self, pool: Pool, peers: Peers, lives: Lives, rng: random.Random, effects: list[Effect]
    ) -> None:
        self.begun = 0
        self.done = 0
        # The time of the next `step`. None: no step is needed before the next input.
        self.deadline: float | None = None
        self._ring = pool.ring
        self._space = pool.space
        self._peers = peers
        self._lives = lives
        self._rng = rng
        self._effects = effects
        self._round: Round | None = None
        self._is_wanted = False
        self._within: list[Prefix] | None = None
        self._unowned_since: float | None = None

    @property
    def free(self) -> list[Prefix]:
        """The current claim, without the parts that belong to other peers."""
        return self._round.free if self._round is not None else []

    def want(self, within: list[Prefix] | None = None) -> None:
        """Makes the next `step` claim space at once, because a life is over. The claim stays inside
        `within`, if that is given."""
        self._is_wanted, self._within = True, within

    def step(self, now: float) -> bool:
        """Begins, continues or ends a claim. Returns whether the document of this peer has changed
        or must change."""
        unowned, current = self._ring.unowned(), self._round
        self.deadline = None
        if current is None:
            return self._consider(unowned, now)
        if not overlap(unowned, current.claim.prefixes):
            return self._end()
        # Other peers take no grant inside a claim, so it must not keep space that has an owner.
        if current.lives != self._lives.changes or subtract(current.claim.prefixes, unowned):
            # Many lives may end at once, and each new claim costs a message to each peer.
            self.deadline = current.began + ASK_AGAIN_S
            return now >= self.deadline and self._begin(unowned, now)
        missing = self.missing()
        if not missing and now < current.began + SETTLE_S:
            self.deadline = current.began + SETTLE_S
        elif missing or current.returns is None or self._unconfirmed(current):
            self._ask(current, missing, now)
        else:
            return self._complete(current, unowned)
        return False

    def acknowledge(self, source: PeerName, message: Acknowledgement) -> None:
        """Takes the answer of another peer. The parts that belong to living peers are left out of
        the claim."""
        current = self._round
        if current is not None and message.number == current.claim.number:
            current.acknowledge(source, message)

    def restart(self) -> None:
        """Makes the next `step` begin the current claim again."""
        if self._round is not None:
            self._round.restart()

    def give_way(self, prefixes: Iterable[Prefix]) -> None:
        """Leaves `prefixes` to another peer that claims them, too, and has the lower name."""
        if self._round is not None:
            self._round.leave_out(prefixes)

    def returned(self, number: int, lives: Mapping[PeerName, Epoch]) -> None:
        """Takes the lives of the removed peers that are back. `number` is the claim for which they
        were read."""
        if self._round is not None and self._round.claim.number == number:
            self._round.returned(lives)

    def fence_read(self, peer: PeerName, fence: Fence | None) -> None:
        """Takes the fence of a removed peer.

        If Coordination has lost it, it may also have lost that the peer is back. So this peer
        writes the fence again, and begins the claim again. It also begins again if another peer has
        just written the fence. In the meantime the removed peer registers its return again.
        """
        ended, current = self._lives.before(peer), self._round
        if current is None or current.returns is None or ended == FIRST:
            return
        if fence is not None and fence.epoch >= ended:
            if self._lives.has_read(fence):
                current.fenced.add(peer)
            else:
                current.restart()
            return
        written = fence.epoch if fence is not None else FIRST
        self._effects.append(WriteFence(Fence(peer, ended, self._peers.me), written))
        current.restart()

    def missing(self) -> list[PeerName]:
        """Returns the peers whose answer the claim needs. If this peer has no claim, returns the
        other peers that claim space."""
        if self._round is None:
            return sorted(self._ring.replicas.claims_of_others()) if self._ring.unowned() else []
        known = {*self._peers.names, *self._ring.replicas.writers, *self._ring.owners}
        others = {*self._unmet(known), *(self._round.returns or ())}
        names = {*known, *others} - {self._peers.me}
        return sorted(peer for peer in names if self._is_missing(peer, self._round))

    def _unmet(self, known: Collection[PeerName]) -> set[PeerName]:
        """Returns the unknown peers that removed another one. Such a peer may own space that this
        peer has never seen.

        If a document of an owner names the removal, its writer has seen the owners of that time.
        """
        fences = [each for each in self._lives.fences.values() if each.claimant not in known]
        named = self._ring.replicas.ended_by_owners() if fences else {}
        return {each.claimant for each in fences if each.epoch > named.get(each.peer, FIRST)}

    def _unconfirmed(self, current: Round) -> list[PeerName]:
        """Returns the removed peers whose fence this peer must still read. The mesh may have
        forgotten one that still runs behind a partition, so these include the last ones."""
        lives, me = self._lives, self._peers.me
        known = lives.ended.keys() & {*self._peers.names, *self._ring.replicas.writers}
        removed = {*known, *lives.last_removed(me)} - current.fenced - {me}
        return sorted(peer for peer in removed if not lives.has_begun(peer))

    def _is_missing(self, peer: PeerName, current: Round) -> bool:
        life = self._lives.before(peer)
        is_over = life > FIRST and not self._lives.has_begun(peer)
        is_back = self._peers.is_reachable(peer) or (current.returns or {}).get(peer, -1) >= life
        answer = current.answers.get(peer)
        return (is_back or not is_over) and (answer is None or answer.epoch < life)

    def _consider(self, unowned: list[Prefix], now: float) -> bool:
        forgotten = self._forgotten()
        if not unowned and not forgotten:
            self._unowned_since, self._is_wanted = None, False
            return False
        if self._unowned_since is None:
            self._unowned_since = now
        names = sorted({self._peers.me, *self._peers.reachable})
        turn = min(names.index(self._peers.me), MAX_TURNS)
        self.deadline = self._unowned_since + PATIENCE_S * (1 + turn)
        if not self._is_wanted:
            if now < self.deadline:
                return False
            self._within = None
        self._is_wanted = False
        if forgotten:
            self._unowned_since = now
            self._effects.extend(map(ReadFence, forgotten))
        self.deadline = now + ASK_AGAIN_S
        return self._begin(unowned, now)

    def _forgotten(self) -> list[PeerName]:
        """Returns the peers that hold up space, and may have been removed. These are owners that
        the mesh does not know, and unreachable claimants."""
        names, replicas = self._peers.names, self._ring.replicas
        unknown = [o for o in self._ring.owners if o not in replicas.writers and o not in names]
        return sorted(
            p for p in {*unknown, *replicas.claims_of_others()} if not self._peers.is_reachable(p)
        )

    def _begin(self, unowned: list[Prefix], now: float) -> bool:
        claimed = chain.from_iterable(self._ring.replicas.claims_of_others().values())
        wanted = unowned if self._within is None else intersect(unowned, self._within)
        prefixes = subtract(wanted, claimed)[:MAX_PREFIXES]
        if not prefixes:
            return self._end() if self._round is not None else False
        claim = Claim(self._rng.getrandbits(62), tuple(prefixes))
        self._round = Round(claim, now, self._lives.changes, prefixes)
        self._effects.extend(
            ReadFence(peer)
            for peer in self._unconfirmed(self._round)
            if peer not in self._lives.fences
        )
        self.begun += 1
        self._ring.claim(claim, self._relevant())
        self.deadline = now
        return True

    def _relevant(self) -> tuple[Ended, ...]:
        """Returns the ended lives of which other peers may still have documents."""
        known = {*self._peers.names, *self._ring.replicas.writers, *self._ring.seeds}
        return tuple(
            Ended(peer, epoch)
            for peer, epoch in sorted(self._lives.ended.items())
            if peer in known and peer != self._peers.me
        )

    def _ask(self, current: Round, missing: list[PeerName], now: float) -> None:
        """Asks the missing peers about the claim. If all peers have answered, asks Coordination
        which removed peers are back."""
        if current.may_ask(now):
            question = ClaimQuestion(self._ring.universe, current.claim.number)
            if missing:
                asked = filter(self._peers.is_reachable, missing)
                self._effects.extend(SendMessage(peer, question) for peer in asked)
            elif current.returns is None:
                self._effects.append(ReadReturns(current.claim.number))
            else:
                self._effects.extend(map(ReadFence, self._unconfirmed(current)))
        away = [ReadFence(peer) for peer in missing if not self._peers.is_reachable(peer)]
        if away and current.may_look(now):
            self._effects.extend(away)
        self.deadline = current.asked_at + ASK_AGAIN_S

    def _complete(self, current: Round, unowned: list[Prefix]) -> bool:
        view = self._ring.view
        assert view is not None
        contested = current.contested(self._space.conflicting_prefixes())
        gained = subtract(intersect(current.free, unowned), contested)
        own = self._ring.own or RingDocument(view.universe, view.genesis)
        document = take(own, gained, self._ring.replicas.highest_generation() + 1)
        for peer, answer in current.answers.items():
            document = give(document, intersect(answer.used, gained), peer, answer.epoch)
        self._end()
        self._ring.write(document)
        if gained:
            size = sum(prefix.size for prefix in gained)
            text = f"{size} IPs without an owner taken over: all peers have acknowledged the claim"
            self._effects.append(Note(Severity.INFO, text))
        return True

    def _end(self) -> bool:
        self._round = None
        self._unowned_since = None
        self.done = self.begun
        self._ring.claim(None, ())
        return True
