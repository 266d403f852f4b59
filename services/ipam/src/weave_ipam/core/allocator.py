"""The allocator: all decisions of ipam, for one address family or two.

Each input is a method call with the current time. The inputs from other services are in `gossip`
and `coordination`. An input may leave effects, which the shell gets from `take_effects`. No call
blocks, and no input from outside raises an error. A request that cannot be answered yet waits until
it can, or until the caller cancels it. Times are Unix seconds. The shell reports jumps of the clock
with `clock_set`. Without it they make waits longer or shorter.

To start: create it and perform its effects. Pass in the documents, then `documents_synced` for the
topics `ring` and `ipam-paxos`, `peers_changed`, the answer to `ReadFence`, and `adopt` if
`needs_adoption` is set. Until then it gives out no new address, but it accepts requests.
"""

from __future__ import annotations

import random
from collections.abc import Iterable, Mapping

from weave_ipam.core.assembly import assemble
from weave_ipam.core.inputs.coordination import CoordinationInputs
from weave_ipam.core.inputs.gossip import GossipInputs
from weave_ipam.core.requests.checks import by_family, check_requested
from weave_ipam.core.requests.kinds import AllocateRequest, ClaimRequest
from weave_ipam.core.status import describe
from weave_ipam.core.steps.progress import Progress
from weave_ipam.core.values.clock import SteadyClock
from weave_ipam.core.values.effects import Answer, Effect, RequestId
from weave_ipam.core.values.options import Options
from weave_ipam.core.values.records import Allocation, State
from weave_ipam.core.values.results import InUse, Released, Status
from weave_model.attachment import AttachmentKey, Workload
from weave_model.errors import Invalid, NotReady
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import Ended, RingView


class Allocator:
    """All decisions of ipam for one peer. The module docstring describes the use."""

    def __init__(self, options: Options, state: State, rng: random.Random, now: float) -> None:
        """`state` is the content of the store. Its allocations are always kept. Its ring documents
        are dropped if they belong to another peer or another range."""
        self._clock = SteadyClock(now)
        # All parts append to this list, so it must never be replaced.
        self._effects: list[Effect] = []
        parts = assemble(options, state, rng, now, self._effects)
        self._peers, self._pools, self._queue = parts.peers, parts.pools, parts.queue
        self._allocations = parts.allocations
        self._takeovers = parts.takeovers
        self._leaving, self._lives = parts.leaving, parts.lives
        is_new = state.name != options.name
        self._progress = Progress(parts, self._clock, self._effects, options=options, is_new=is_new)
        self.gossip = GossipInputs(parts, self._progress, self._effects)
        has_rebooted = options.has_rebooted and not is_new
        self.coordination = CoordinationInputs(parts, self._progress, has_rebooted=has_rebooted)
        self._quarantine_s = options.quarantine_s
        # Attachments that were released before `adopt`. The answer of the router may be older.
        self._ended: set[AttachmentKey] = set()

    @property
    def name(self) -> PeerName:
        """The peer that this allocator works for."""
        return self._peers.me

    def reserve(self, services: tuple[Prefix, ...], now: float) -> None:
        """Replaces the addresses of Services. No attachment gets one, but it may keep one."""
        if any([pool.reserve(services) for pool in self._pools.values()]):  # noqa: C419 - each pool
            self._progress.advance(now)
            self._progress.touch()

    def expect_ring(self, nodes: Mapping[Family, tuple[str, ...]], now: float) -> None:
        """Replaces the names of some other nodes on which pods have addresses of each family."""
        for family, pool in self._pools.items():
            if pool.ring.initial.expected_from != nodes.get(family, ()):
                pool.ring.initial.expected_from = nodes.get(family, ())
                pool.ring.touch()
                self._progress.advance(now)
                self._progress.touch()

    # From callers. Each request gets one `Answer`, at once or later.

    def allocate(
        self,
        request: RequestId,
        key: AttachmentKey,
        workload: Workload,
        subnets: tuple[Prefix, ...],
        requested: tuple[Prefix, ...],
        now: float,
        *,
        only_named: bool = False,
    ) -> None:
        """Allocates one address of each family, or with `only_named` of each that is named.

        The address is from the family's prefix in `subnets`, or exactly the one in `requested`.
        Both may have at most one entry for each family. Idempotent: a repeated request for `key`
        gets the same addresses.
        """
        self._progress.advance(now)
        try:
            within = by_family(subnets, self._pools, "subnet")
            exactly = by_family(requested, self._pools, "address")
            check_requested(exactly, within, self._pools)
        except Invalid as error:
            self._effects.append(Answer(request, error))
            return
        self._queue.submit(AllocateRequest(request, key, workload, within, exactly, only_named))

    def claim(
        self,
        request: RequestId,
        key: AttachmentKey,
        workload: Workload,
        addresses: tuple[Prefix, ...],
        now: float,
    ) -> None:
        """Records addresses that the attachment already uses. Idempotent."""
        self._progress.advance(now)
        broad = next((address for address in addresses if not address.is_host), None)
        if broad is not None or not addresses:
            text = f"{broad} is not a single address"
            if broad is None:
                text = "the request names no address"
            self._effects.append(Answer(request, Invalid(text)))
            return
        self._queue.submit(ClaimRequest(request, key, workload, addresses))

    def release(self, request: RequestId, key: AttachmentKey, generation: int, now: float) -> None:
        """Releases the addresses of an attachment if its allocation has this generation. 0 stands
        for any generation."""
        self._progress.advance(now)
        until = self._clock.now + self._quarantine_s
        until_wall = now + self._quarantine_s
        released = self._allocations.release(key, generation, until, until_wall)
        if self._progress.needs_adoption and (released or not generation):
            self._ended.add(key)
        self._effects.append(Answer(request, Released(released)))

    def prime(self, request: RequestId, now: float) -> None:
        """The request gets its answer when each family has a ring."""
        self._progress.advance(now)
        self._progress.prime(request)

    def reclaim(self, request: RequestId, peer: PeerName, now: float) -> None:
        """Removes a dead peer and takes over its addresses."""
        self._progress.advance(now)
        self._progress.run()
        obstacle = self._progress.obstacle()
        if obstacle is not None:
            self._effects.append(Answer(request, NotReady(obstacle)))
        else:
            self._takeovers.removals.remove(request, peer)
            self._progress.touch()

    def leave(self, request: RequestId, now: float) -> None:
        """Grants all blocks to other peers, so that this peer can leave the cluster. That includes
        addresses that pods on this node still use.

        The request is refused if no other peer can take the blocks, or if another machine has the
        name of this peer. Otherwise the peer allocates no addresses any more.
        """
        self._progress.advance(now)
        self._leaving.ask(request)
        self._progress.run()

    def cancel(self, request: RequestId, now: float) -> bool:
        """Cancels a request that has no answer yet. A cancelled `allocate` or `claim` changes
        nothing. A `reclaim` or `leave` that has begun continues without an answer.

        Returns False if the request is unknown or has its answer. Then an allocation stays.
        """
        self._progress.advance(now)
        return (
            self._progress.cancel_prime(request)
            or self._queue.cancel(request)
            or self._takeovers.removals.cancel(request)
            or self._leaving.cancel(request)
        )

    def why_pending(self, request: RequestId) -> str:
        """Returns one sentence that says why the request has no answer yet. Empty if the request
        does not wait."""
        self._progress.run()
        if self._progress.is_priming(request):
            return self._progress.no_ring()
        waits_for = self._queue.waits_for(request)
        if waits_for and self._progress.obstacle() is None and self._progress.no_ring():
            return self._progress.no_ring()
        if waits_for and (unrecorded := self._takeovers.recorder.waits_for()):
            waits_for += f", and for {unrecorded}"
        if self._leaving.waits_for(request):
            if self._peers.collision:
                return self._peers.collision
            waits_for = self._progress.unknown() or self._leaving.waits_for(request)
        waits_for = waits_for or self._takeovers.removals.waits_for(request)
        return f"waiting for {waits_for}" if waits_for else ""

    # From the router

    @property
    def needs_adoption(self) -> bool:
        """Whether the allocator waits for `adopt`, because pods may use addresses that the stored
        state lacks."""
        return self._progress.needs_adoption

    def adopt(self, in_use: Iterable[InUse], now: float, *, has_dead_pods: bool = False) -> None:
        """Records the addresses that the router found in the kernel. It never releases an address.
        Idempotent.

        `has_dead_pods` says that the router knows pods that have ended. So this node ran before.
        """
        self._progress.advance(now)
        self._allocations.adopt((found for found in in_use if found.key not in self._ended), now)
        self._ended.clear()
        if self._progress.needs_adoption:
            self._progress.adopted(has_addresses=has_dead_pods or self._allocations.ledger.was_used)
        self._progress.touch()

    # Time and effects

    def clock_set(self, forward_s: float) -> None:
        """The clock of the machine was set forward, or back if negative. All waits keep their
        length if the shell calls this before the next input."""
        self._clock.set_wall(forward_s)

    def tick(self, now: float) -> None:
        """Performs all steps that are due."""
        self._progress.advance(now)

    def next_deadline(self) -> float | None:
        """Returns the Unix time at which the shell must call `tick`. None: it need not call it
        before the next input."""
        self._progress.run()
        deadline = self._progress.deadline()
        return self._clock.to_wall(deadline) if deadline is not None else None

    def take_effects(self) -> list[Effect]:
        """Returns the new effects in the order in which the shell performs them."""
        self._progress.run()
        effects = self._effects.copy()
        self._effects.clear()
        return effects

    # Queries

    def lookup(self, key: AttachmentKey) -> Allocation | None:
        """Returns the allocation of an attachment. None: it has no address."""
        self._progress.run()
        return self._allocations.ledger.get(key)

    def allocations(self) -> tuple[Allocation, ...]:
        """Returns all allocations of this peer, sorted by key."""
        self._progress.run()
        return self._allocations.ledger.all()

    def resolve_peer(self, text: str) -> PeerName | None:
        """Returns the peer with this nickname, or else the peer name that `text` spells. None: it
        is neither."""
        return self._peers.resolve(text)

    def has_left(self, peer: PeerName) -> bool:
        """Returns whether a peer has handed over all its blocks, and has ended its own life."""
        held = (pool.ring.replicas.documents.get(peer) for pool in self._pools.values())
        documents = [each for each in held if each is not None]
        return (
            bool(documents)
            and self._lives.is_removed(peer)
            and all(
                not (each.blocks or each.grants or each.claim)
                and Ended(peer, self._lives.before(peer)) in each.ended
                for each in documents
            )
        )

    def ring(self, family: Family) -> RingView | None:
        """Returns the ring of a family. None: it has no ring yet, or no range is configured."""
        self._progress.run()
        pool = self._pools.get(family)
        return pool.ring.report.ring if pool is not None else None

    def status(self) -> Status:
        """Returns everything that `weave status ipam` shows."""
        self._progress.run()
        return describe(
            tuple(self._pools.values()),
            self._peers,
            self._queue,
            self._takeovers,
            self._progress.obstacle(),
        )
