"""The steps after each input: documents change the ring, and the ring answers waiting requests.

A pass does each step once. Passes are repeated until nothing changes.
"""

from __future__ import annotations

from weave_ipam.core.assembly import Parts
from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.requests.queue import Conditions
from weave_ipam.core.steps.listening import Listening
from weave_ipam.core.steps.recovery import Recovery
from weave_ipam.core.values.clock import SteadyClock, earlier
from weave_ipam.core.values.documents import TOPICS_NEEDED
from weave_ipam.core.values.effects import Answer, Effect, Persist, RequestId
from weave_ipam.core.values.options import Options
from weave_ipam.core.values.records import QuarantineGone
from weave_ipam.core.values.results import Primed
from weave_model.prefix import Prefix, overlap
from weave_model.ring import FIRST, Epoch

# One input needs only a few passes: a document changes the view, the view changes the life of this
# peer, and that changes its document.
MAX_PASSES = 8
LEAVING = "this peer is leaving"


class Progress:
    """Runs the steps after each input.

    `is_new` says that the store has no state of this peer.
    """

    def __init__(
        self,
        parts: Parts,
        clock: SteadyClock,
        effects: list[Effect],
        *,
        options: Options,
        is_new: bool,
    ) -> None:
        needs_adoption = is_new or options.may_lack_allocations
        has_rebooted = options.has_rebooted and not is_new
        self._recovery = Recovery(parts, effects, needs_adoption=needs_adoption, is_new=is_new)
        # The topics of which gossip has not delivered all documents yet.
        self._missing = set(TOPICS_NEEDED)
        # The waiting `prime` requests. They get their answer when each family has a ring.
        self._primes: list[RequestId] = []
        self._parts = parts
        self._pools = tuple(parts.pools.values())
        self._listening = Listening(parts.peers, self._pools, clock, has_rebooted=has_rebooted)
        self._clock = clock
        self._effects = effects
        self._needs_pass = True
        # Takeovers run if `_needs_takeovers` is set, or at the time `_due`. `_epoch` is the life of
        # this peer after their last run.
        self._needs_takeovers = True
        self._due: float | None = None
        # Whether this peer may not record its holdings yet. No input marks the end of that wait.
        self._is_unsure = True
        self._epoch: Epoch | None = None

    @property
    def now(self) -> float:
        """The current time of `SteadyClock`."""
        return self._clock.now

    @property
    def needs_adoption(self) -> bool:
        """Whether the allocator waits for `adopt`."""
        return self._recovery.needs_adoption

    def advance(self, wall: float) -> None:
        """Begins an input at this wall time. The next `run` makes a pass."""
        self._clock.advance(wall)
        self._needs_pass = True

    def synced(self, topic: str) -> None:
        """Gossip has delivered all documents of the topic. Idempotent."""
        self._missing.discard(topic)
        self.touch()

    def adopted(self, *, has_addresses: bool) -> None:
        """Ends the wait for `adopt`. `has_addresses` says whether any address was in use."""
        if self._recovery.adopted(has_addresses=has_addresses):
            self._listening.lost_state()

    def prime(self, request: RequestId) -> None:
        """Answers the request when each family has a ring."""
        self._primes.append(request)

    def is_priming(self, request: RequestId) -> bool:
        """Whether the request waits for a ring."""
        return request in self._primes

    def cancel_prime(self, request: RequestId) -> bool:
        """Forgets a request. Returns False if it does not wait for a ring."""
        is_known = self.is_priming(request)
        if is_known:
            self._primes.remove(request)
        return is_known

    def request_pass(self) -> None:
        """Requests another pass. The caller uses it after changes that concern only requests."""
        self._needs_pass = True

    def touch(self) -> None:
        """Requests another pass with the takeovers. The caller uses it after changes of documents,
        peers or lives."""
        self._needs_pass = self._needs_takeovers = True

    def run(self) -> None:
        """Makes passes until nothing changes any more."""
        passes = 0
        while self._needs_pass and passes < MAX_PASSES:
            self._needs_pass = False
            passes += 1
            self._pass(self._clock.now)

    def obstacle(self) -> str | None:
        """Returns the reason why this peer can neither allocate nor grant addresses now. None: it
        can."""
        if self._parts.peers.collision:
            return self._parts.peers.collision
        if self._parts.leaving.is_leaving:
            return LEAVING
        waits_for = self.unknown()
        return f"waiting for {waits_for}" if waits_for is not None else None

    def unknown(self) -> str | None:
        """Returns the information that this peer lacks before it can allocate or grant addresses.
        None: it lacks nothing."""
        if self._missing:
            return "the documents of the other peers: gossip has not answered"
        if not self._parts.peers.is_told:
            return "the list of peers: gossip has not answered"
        if self._recovery.is_renewing:
            return "Coordination to register this peer again: it has lost its state"
        if self._epoch is None and self._parts.takeovers.own_life.epoch is not None:
            return "Coordination to register this peer (see the log of ipam)"
        if self._epoch is None:
            return "Coordination, which knows whether this peer was removed"
        if self._recovery.needs_adoption:
            return "the addresses in use: the router has not answered"
        if self._listening.is_running:
            return "contact with another peer: this one has just started"
        if self._recovery.is_running:
            return f"the ring: this peer has lost its state ({self.no_ring()})"
        for pool in self._pools:
            if pool.ring.is_doubtful:
                return f"the ring: {pool.ring.contradiction()}"
        return None

    def no_ring(self) -> str:
        """Returns the reasons why some families have no ring yet. Empty if all have one."""
        return ", ".join(
            pool.ring.initial.status() for pool in self._pools if pool.ring.view is None
        )

    def deadline(self) -> float | None:
        """Returns the time of the next pass if there is no input before, in the time of
        `SteadyClock`. None: no pass is planned."""
        first = earlier(self._due, earlier(self._parts.leaving.deadline, self._listening.deadline))
        for pool in self._pools:
            for due in pool.deadlines():
                first = earlier(first, due)
            if pool.space.quarantined:
                first = earlier(first, next(iter(pool.space.quarantined.values())))
        return first

    def _pass(self, now: float) -> None:
        parts = self._parts
        self._needs_takeovers |= self._listening.step()
        self._expire(now)
        is_due = self._needs_takeovers or (self._due is not None and now >= self._due)
        if is_due:
            self._needs_takeovers = False
            self._update_life(now)
        # Each of two machines with one name knows only its own pods and its own grants.
        must_wait = bool(self._missing) or self._listening.doubts_name
        if self._recovery.step(may_renew=not (must_wait or self._listening.is_running)):
            self._epoch = self._usable_epoch()
            self.touch()
        may_write = not (must_wait or self._recovery.is_running)
        self._decide_leaving()
        may_gain = may_write and not parts.leaving.is_leaving
        for pool in self._pools:
            if pool.refresh(self._epoch if may_write else None):
                self.touch()
            if pool.ring.take_loss():
                parts.takeovers.own_life.check()
            if not self._missing and (pool.ring.view is None or pool.ring.initial.must_check(now)):
                self._create_ring(pool, now)
            if not self._missing and not pool.ring.replicas.writers:
                pool.ring.initial.check_soon(now)
        if is_due or (self._is_unsure and self.obstacle() is None):
            self._take_over(now, may_claim=may_gain and self._epoch is not None)
        # This peer grants its blocks only after it knows that its life is not over. Otherwise
        # another peer may own them now.
        if parts.leaving.step(now, may_grant=may_write and self._epoch is not None):
            self.touch()
        self._serve()
        self._exchange_blocks(now, may_gain=may_gain)
        self._answer_primes()

    def _exchange_blocks(self, now: float, *, may_gain: bool) -> None:
        parts = self._parts
        may_donate, is_registered = self.obstacle() is None, self._epoch is not None
        for pool in self._pools:
            if may_donate and pool.has_postponed:
                pool.donate_postponed(now, parts.queue.needs(pool.family))
            if may_donate and pool.share_surplus():
                self.touch()
            wanted = parts.queue.wanted_prefixes(pool.family) if is_registered else set()
            if wanted and (granted := parts.takeovers.recorder.granted):
                # Otherwise each donor would grant a block while Coordination is away.
                wanted = {prefix for prefix in wanted if not overlap([prefix], granted)}
            pool.ask(wanted, now, recover=may_gain and is_registered)
            self._needs_pass |= pool.is_supplied
            pool.publish_advice(now)

    def _update_life(self, now: float) -> None:
        written = FIRST
        for pool in self._pools:
            own = pool.ring.own
            written = max(written, own.epoch if own is not None else FIRST)
        self._parts.takeovers.own_life.step(now, written)
        self._epoch = self._usable_epoch()
        if self._recovery.check_registration():
            self._listening.lost_state()

    def _usable_epoch(self) -> Epoch | None:
        """A peer registers before it owns space. Otherwise a claim might not wait for it."""
        life = self._parts.takeovers.own_life
        return life.epoch if life.is_registered else None

    def _decide_leaving(self) -> None:
        """A peer begins to leave only when it knows that the blocks are its own."""
        leaving = self._parts.leaving
        may_decide = leaving.is_asked and (self._parts.peers.collision or self.unknown() is None)
        if may_decide and leaving.decide():
            self._parts.queue.close(LEAVING)

    def _take_over(self, now: float, *, may_claim: bool) -> None:
        takeovers = self._parts.takeovers
        if takeovers.step(now, may_claim=may_claim):
            self.touch()
        self._is_unsure = self.unknown() is not None or bool(self._parts.peers.collision)
        may_record = not (self._is_unsure or takeovers.own_life.has_left)
        takeovers.recorder.step(now, self._clock.wall, self._epoch if may_record else None)
        self._due = takeovers.deadline()

    def _create_ring(self, pool: Pool, now: float) -> None:
        if self._primes or not self._parts.queue.is_idle:
            pool.ring.initial.want()
        initial, recovery = pool.ring.initial, self._recovery
        if recovery.needs_adoption and not initial.is_recorded:
            return  # A voter must know first whether it has lost an earlier vote.
        known = pool.ring.view.genesis if pool.ring.view is not None else None
        if initial.step(now, self._parts.peers, known, has_lost_state=recovery.is_running):
            pool.ring.touch()
            self.touch()

    def _serve(self) -> None:
        conditions = Conditions(self.unknown(), self._parts.peers.collision, self._clock.now)
        self._parts.queue.serve(conditions, self._clock.wall)

    def _expire(self, now: float) -> None:
        for pool in self._pools:
            over = pool.space.end_quarantines(now)
            if over:
                pool.supply()
                self._effects.append(
                    Persist(tuple(QuarantineGone(Prefix.host(pool.family, a)) for a in over))
                )

    def _answer_primes(self) -> None:
        if self._primes and not self.no_ring():
            self._effects.extend(Answer(request, Primed()) for request in self._primes)
            self._primes.clear()
