"""Claims space without an owner. This peer takes the part that no living peer holds.

Each peer says that in its acknowledgement. The recorded holdings of a silent peer answer for it.
The part that it may hold waits until the peer comes back, or is removed, too.
"""

from __future__ import annotations

import random
from collections.abc import Collection, Mapping
from itertools import chain

from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.ring.changes import give, take
from weave_ipam.core.ring.lives import Lives
from weave_ipam.core.takeover.round import ASK_AGAIN_S, SILENT_S, Round
from weave_ipam.core.values.documents import ClaimQuestion, Fence, Registration
from weave_ipam.core.values.effects import (
    Effect,
    Note,
    ReadFence,
    SendMessage,
    Severity,
)
from weave_ipam.core.values.peers import Peers
from weave_model.peer import PeerName
from weave_model.prefix import Prefix, intersect, overlap, subtract
from weave_model.ring import FIRST, Claim, Ended, RingDocument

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
        self.round: Round | None = None
        self.ring = pool.ring
        self._pool = pool
        self._space = pool.space
        self._peers = peers
        self._lives = lives
        self._rng = rng
        self._effects = effects
        self._is_wanted = False
        self._within: list[Prefix] | None = None
        # The parts that silent peers may hold. They get a claim of their own after the current one.
        self._postponed: list[Prefix] = []
        self._unowned_since: float | None = None
        # The life in which this process has looked for addresses of its pods without an owner.
        self._life = FIRST

    def want(self, within: list[Prefix] | None = None) -> None:
        """Makes the next `step` claim space at once, because a life is over. The claim stays inside
        `within`, if that is given."""
        self._is_wanted, self._within = True, within

    def step(self, now: float) -> bool:
        """Begins, continues or ends a claim. Returns whether the own document must be written."""
        unowned, current = self.ring.unowned(), self.round
        self.deadline = None
        if self._claim_back(unowned, now):
            return True
        if current is None:
            return self._consider(unowned, now)
        if not overlap(unowned, current.claim.prefixes):
            return self._end()
        # Other peers take no grant inside a claim, so it must not keep space that has an owner.
        if current.lives != self._lives.changes or subtract(current.claim.prefixes, unowned):
            # Many lives may end at once, and each new claim costs a message to each peer.
            self.deadline = current.began + ASK_AGAIN_S
            return now >= self.deadline and self._begin(unowned, now)
        current.is_overdue = current.is_recorded and now >= current.began + SILENT_S
        awaited = self._awaited(current, current.returns)
        held = list(chain.from_iterable(awaited.values()))
        if held and subtract(current.free, held):
            self._postponed += held
            return self._begin(unowned, now)
        missing = sorted(awaited)
        if not missing and now < current.began + SETTLE_S:
            self.deadline = current.began + SETTLE_S
        elif missing or current.returns is None or self._unconfirmed(current):
            self._ask(current, missing, now)
        else:
            return self._complete(current, unowned)
        return False

    def fence_read(self, peer: PeerName, fence: Fence | None) -> None:
        """Takes the fence of a removed peer.

        If Coordination has lost it, it may also have lost that the peer is back. So this peer
        writes the fence again, and begins the claim again. It also begins again if another peer has
        just written the fence. In the meantime the removed peer registers its return again.
        """
        lives, current = self._lives, self.round
        if current is None or current.returns is None or lives.before(peer) == FIRST:
            return
        is_lost = lives.repair(peer, fence, self._peers.me)
        current.fence_read(peer, is_old=not is_lost and fence is not None and lives.has_read(fence))

    def missing(self) -> list[PeerName]:
        """Returns the peers whose answer the claim needs. Without a claim: the other claimants."""
        if self.round is None:
            return sorted(self.ring.replicas.claims_of_others()) if self.ring.unowned() else []
        return sorted(self._awaited(self.round, self.round.returns))

    def _awaited(
        self, current: Round, registered: Mapping[PeerName, Registration] | None
    ) -> dict[PeerName, list[Prefix]]:
        """Returns the peers that may hold a part of the claim, each with that part, or with none
        if it is unknown. Without `registered`, it goes by the watch of Coordination."""
        registered = self._peers.registered if registered is None else registered
        found: dict[PeerName, list[Prefix]] = {}
        for peer in self._unanswered(current):
            is_silent = current.is_overdue or not self._peers.is_reachable(peer)
            held = self._held_by(registered.get(peer), current) if is_silent else None
            if held is None:
                found[peer] = []
            elif part := intersect(held, current.free):
                found[peer] = part
        return found

    def _unanswered(self, current: Round) -> list[PeerName]:
        known = {*self._peers.names, *self.ring.replicas.writers, *self.ring.owners}
        others = {*self._unmet(known), *(current.returns or ()), *self._lives.begun}
        names = {*known, *others} - {self._peers.me}
        return [peer for peer in names if self._owes_answer(peer, current)]

    def _held_by(
        self, registration: Registration | None, current: Round
    ) -> tuple[Prefix, ...] | None:
        """Returns the addresses that a peer may hold, beyond those that its document had when the
        claim began. None: it may hold any."""
        if registration is None or registration.holdings is None:
            return None
        peer, holdings = registration.peer, registration.holdings
        stamp, life = self.ring.stamp_of(peer), registration.epoch
        if life != self._lives.before(peer) or stamp == 0:
            return None
        newest = max((life, stamp or 0), self._peers.newest.get(peer, (life, 0)))
        if (life, holdings.stamp) < newest:
            return None  # Coordination was restored from an old copy.
        blocks = holdings.blocks if holdings.stamp != current.stamps.get(peer) else ()
        # No pod may get an address that this peer cannot reach, because its range is narrower.
        document = self.ring.replicas.documents.get(peer)
        added = subtract([self.ring.universe], [document.universe]) if document is not None else ()
        return *holdings.used, *blocks, *added

    def _claim_back(self, unowned: list[Prefix], now: float) -> bool:
        """A peer that was removed while its pods run claims their addresses at once, so that they
        keep their routes. Returns whether such a claim has begun."""
        before, self._life = self._life, self._lives.before(self._peers.me)
        if before == self._life:
            return False
        used = intersect(unowned, self._space.conflicting_prefixes())
        if not used:
            return False
        if self.round is None and not self._is_wanted:
            self._within = used
        elif self._within is not None:
            self._within = [*self._within, *used]
        return self._begin(unowned, now)

    def _unmet(self, known: Collection[PeerName]) -> set[PeerName]:
        """Returns the unknown peers that removed another one. Such a peer may own space that this
        peer has never seen.

        If a document of an owner names the removal, its writer has seen the owners of that time.
        """
        fences = [each for each in self._lives.fences.values() if each.claimant not in known]
        named = self.ring.replicas.ended_by_owners() if fences else {}
        return {each.claimant for each in fences if each.epoch > named.get(each.peer, FIRST)}

    def _unconfirmed(self, current: Round) -> list[PeerName]:
        """Returns the removed peers whose fence this peer must still read. The mesh may have
        forgotten one that still runs behind a partition, so these include the last ones."""
        lives, me = self._lives, self._peers.me
        known = lives.ended.keys() & {*self._peers.names, *self.ring.replicas.writers}
        removed = {*known, *lives.last_removed(me)} - current.fenced - {me}
        return sorted(peer for peer in removed if not lives.has_begun(peer))

    def _owes_answer(self, peer: PeerName, current: Round) -> bool:
        life, answer = self._lives.before(peer), current.answers.get(peer)
        is_over = self._lives.is_removed(peer)
        registered = (current.returns or {}).get(peer)
        is_back = self._peers.is_reachable(peer) or bool(registered and registered.epoch >= life)
        # The claim must end all earlier lives, because one of their grants may still be on its way.
        return (is_back or not is_over) and (answer is None or answer.epoch != life)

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
        """Returns the peers that hold up space, and may have been removed. These are members of
        the ring that the mesh does not know, and unreachable claimants."""
        me, names, replicas = self._peers.me, self._peers.names, self.ring.replicas
        unknown = self.ring.members.difference(names)
        return sorted({*unknown, *replicas.claims_of_others()} - self._peers.reachable - {me})

    def _begin(self, unowned: list[Prefix], now: float) -> bool:
        claimed = chain.from_iterable(self.ring.replicas.claims_of_others().values())
        wanted = unowned if self._within is None else intersect(unowned, self._within)
        prefixes = subtract(wanted, (*claimed, *self._postponed))[:MAX_PREFIXES]
        if not prefixes:
            return self._end() if self.round is not None else False
        claim = Claim(self._rng.getrandbits(62), tuple(prefixes))
        stamps = {peer: self.ring.stamp_of(peer) for peer in self.ring.replicas.writers}
        self.round = Round(claim, now, self._lives.changes, prefixes, stamps)
        unread = [peer for peer in self._unconfirmed(self.round) if peer not in self._lives.fences]
        self._effects.extend(map(ReadFence, unread))
        self.begun += 1
        # This tells the other peers to keep the routes of the claimed addresses.
        is_back = self._life > FIRST and overlap(prefixes, self._space.conflicting_prefixes())
        own = [Ended(self._peers.me, self._life)] if is_back else []
        self.ring.claim(claim, (*self._relevant(), *own))
        self.deadline = now
        return True

    def _relevant(self) -> tuple[Ended, ...]:
        """Returns the ended lives of which other peers may still have documents."""
        known = {*self._peers.names, *self.ring.replicas.writers, *self.ring.seeds}
        named = self._lives.ended.keys() & (known.union(self._lives.begun) - {self._peers.me})
        return tuple(Ended(peer, self._lives.before(peer)) for peer in sorted(named))

    def _ask(self, current: Round, missing: list[PeerName], now: float) -> None:
        """Asks the missing peers about the claim. If none is missing, this peer records the
        claim once more, and so learns which peers have registered since."""
        if current.may_ask(now):
            question = ClaimQuestion(self.ring.universe, current.claim.number)
            asked = list(filter(self._peers.is_reachable, missing))
            if asked and not current.is_recorded:
                current.want_record(is_last=False)
            elif missing:
                self._effects.extend(SendMessage(peer, question) for peer in asked)
            elif current.returns is None:
                current.want_record(is_last=True)
            else:
                self._effects.extend(map(ReadFence, self._unconfirmed(current)))
        doubtful = [p for p in missing if p in current.answers or not self._peers.is_reachable(p)]
        if doubtful and current.may_look(now):
            self._effects.extend(map(ReadFence, doubtful))
            if not self._awaited(current, None):
                current.restart()  # They have recorded their holdings since this peer read them.
        self.deadline = current.asked_at + ASK_AGAIN_S

    def _complete(self, current: Round, unowned: list[Prefix]) -> bool:
        view = self.ring.view
        assert view is not None
        contested = current.contested(self._space.conflicting_prefixes())
        gained = subtract(intersect(current.free, unowned), contested)
        own = self.ring.own or RingDocument(view.universe, view.genesis)
        document = take(own, gained, self.ring.replicas.highest_generation() + 1)
        for peer, answer in current.answers.items():
            document = give(document, intersect(answer.used, gained), peer, answer.epoch)
        self._end()
        self.ring.write(document)
        if gained:
            self._pool.answered = frozenset(current.answers)
            size = sum(prefix.size for prefix in gained)
            text = f"{size} IPs without an owner taken over: no other peer holds them"
            self._effects.append(Note(Severity.INFO, text))
        return True

    def _end(self) -> bool:
        self.round = None
        self._unowned_since = None
        self._is_wanted |= bool(self._postponed)
        self._postponed = []
        self.done = self.begun
        self.ring.claim(None, ())
        return True
