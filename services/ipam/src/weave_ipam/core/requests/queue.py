"""The waiting requests. The queue tries them in order, answers each once, and forgets cancelled
ones.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from weave_ipam.core.pool.donor import Needs
from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.requests.allocations import Allocations
from weave_ipam.core.requests.checks import (
    allocated,
    check_claim,
    check_kept,
    check_unheld,
    find_address,
    held_already,
    subnet_of,
)
from weave_ipam.core.requests.kinds import AllocateRequest, ClaimRequest, Waiting
from weave_ipam.core.requests.own_address import lost_addresses
from weave_ipam.core.values.effects import Answer, Effect, RequestId
from weave_ipam.core.values.records import Allocation
from weave_ipam.core.values.results import Claimed, Result
from weave_model.attachment import NODE_CONTAINER_ID
from weave_model.errors import DomainError, NotReady
from weave_model.prefix import Family, Prefix

# No node has so many pods, so more waiting requests are an error of the caller. Each one costs
# another try after every change.
MAX_WAITING = 4096


@dataclass(slots=True)
class Conditions:
    """The conditions that are the same for all requests."""

    # The reason why requests for new addresses have to wait. None: they need not wait.
    obstacle: str | None = None
    # The reason why requests for new addresses are refused. Empty: they are allowed.
    forbidden: str = ""
    # The current time of `SteadyClock`.
    steady: float = 0.0


class RequestQueue:
    """The requests that wait."""

    def __init__(
        self,
        allocations: Allocations,
        pools: dict[Family, Pool],
        effects: list[Effect],
        *,
        quarantine_s: float,
    ) -> None:
        self._allocations = allocations
        self.ledger = allocations.ledger
        self._conditions = Conditions()
        # The reason why this peer allocates no addresses any more. Empty: it still does.
        self._closed = ""
        self._quarantine_s = quarantine_s
        self._pools = pools
        self._effects = effects
        self._waiting: dict[RequestId, tuple[AllocateRequest | ClaimRequest, Waiting]] = {}
        self._fresh: list[AllocateRequest | ClaimRequest] = []
        # The results of `wanted_prefixes`. Empty after a change of `_waiting`.
        self._wanted: dict[Family, set[Prefix]] = {}

    # Requests

    def submit(self, wanted: AllocateRequest | ClaimRequest) -> None:
        """Adds a request. The next `serve` tries it."""
        if len(self._waiting) + len(self._fresh) >= MAX_WAITING:
            text = f"{MAX_WAITING} requests are waiting already"
            self._effects.append(Answer(wanted.request, NotReady(text)))
        else:
            self._fresh.append(wanted)

    def serve(self, conditions: Conditions, now: float) -> None:
        """Tries new requests, claims first. Tries waiting ones, too, if they may succeed now.
        `now` is wall time."""
        retry = conditions.obstacle != self._conditions.obstacle
        for pool in self._pools.values():
            retry |= pool.is_supplied
            pool.served()
        self._conditions = conditions
        due = self._fresh
        if retry and self._waiting:
            due = [wanted for wanted, _ in self._waiting.values()] + due
        if not due:
            return
        self._fresh = []
        self._wanted.clear()
        # If one request finds no address, the next ones with the same subnets find none either.
        alike: dict[tuple[Prefix, ...], Waiting] = {}
        claims = [wanted for wanted in due if isinstance(wanted, ClaimRequest)]
        for wanted in claims + [wanted for wanted in due if isinstance(wanted, AllocateRequest)]:
            subnets = self._subnets_of_new(wanted)
            if subnets is not None and subnets in alike:
                self._waiting[wanted.request] = wanted, alike[subnets]
                continue
            waiting = Waiting()
            outcome = self._try(wanted, waiting, now)
            if outcome is None:
                self._waiting[wanted.request] = wanted, waiting
                if subnets is not None:
                    alike[subnets] = waiting
            else:
                self._waiting.pop(wanted.request, None)
                self._effects.append(Answer(wanted.request, outcome))
                alike.clear()

    def cancel(self, request: RequestId) -> bool:
        """Forgets a waiting request. Returns False if the request does not wait here."""
        fresh = len(self._fresh)
        self._wanted.clear()
        self._fresh = [wanted for wanted in self._fresh if wanted.request != request]
        return self._waiting.pop(request, None) is not None or len(self._fresh) < fresh

    def close(self, reason: str) -> None:
        """Refuses all waiting requests, and from now on all requests for new addresses."""
        self._closed = reason
        requests = [*self._waiting, *(wanted.request for wanted in self._fresh)]
        self._waiting, self._fresh = {}, []
        self._wanted.clear()
        self._effects.extend(Answer(request, NotReady(reason)) for request in requests)

    def waits_for(self, request: RequestId) -> str:
        """Returns the reasons why a request has no answer yet. Empty if it does not wait here."""
        _, waiting = self._waiting.get(request, (None, Waiting()))
        return ", ".join(waiting.reasons)

    def wanted_prefixes(self, family: Family) -> set[Prefix]:
        """Returns the prefixes inside which waiting requests need addresses."""
        wanted = self._wanted.get(family)
        if wanted is None:
            wanted = self._wanted[family] = {
                prefix
                for _, waiting in self._waiting.values()
                for prefix in waiting.prefixes
                if prefix.family is family
            }
        return wanted

    def waiting(self, kind: type[AllocateRequest | ClaimRequest]) -> list[str]:
        """Returns one text for each waiting request of a kind."""
        return [
            f"{wanted} ({', '.join(waiting.reasons)})"
            for wanted, waiting in self._waiting.values()
            if isinstance(wanted, kind)
        ]

    def needs(self, family: Family) -> Needs:
        """Returns the addresses of a family that the waiting requests need."""
        waiting = [wanted for wanted, _ in self._waiting.values()]
        return Needs(
            sum(isinstance(wanted, AllocateRequest) for wanted in waiting),
            frozenset(
                prefix.address
                for wanted in waiting
                for prefix in wanted.named
                if prefix.is_host and prefix.family is family
            ),
        )

    @property
    def is_idle(self) -> bool:
        """Whether no request waits."""
        return not self._waiting and not self._fresh

    # One try

    def _subnets_of_new(self, wanted: AllocateRequest | ClaimRequest) -> tuple[Prefix, ...] | None:
        """Returns the subnets of a request for any new address. None: it is another request."""
        if isinstance(wanted, ClaimRequest) or wanted.requested or wanted.only_named:
            return None
        return tuple(wanted.subnets.values()) if self.ledger.get(wanted.key) is None else None

    def _try(
        self, wanted: AllocateRequest | ClaimRequest, waiting: Waiting, now: float
    ) -> Result | DomainError | None:
        try:
            if isinstance(wanted, AllocateRequest):
                return self._try_allocate(wanted, waiting, now)
            return self._try_claim(wanted, waiting, now)
        except DomainError as error:
            return error

    def _try_allocate(
        self, wanted: AllocateRequest, waiting: Waiting, now: float
    ) -> Result | DomainError | None:
        allocation = self.ledger.get(wanted.key)
        if allocation is not None and wanted.key.container_id != NODE_CONTAINER_ID:
            self._check_kept(allocation.addresses, waiting)
        lost = self._lost(allocation, waiting)
        if waiting.reasons:
            return None
        kept = allocation
        if allocation is not None and lost:
            addresses = tuple(one for one in allocation.addresses if one not in lost)
            kept = replace(allocation, addresses=addresses)
        missing = [
            pool
            for pool in self._pools.values()
            if wanted.asks_for(pool.family) and held_already(wanted, pool.options, kept) is None
        ]
        if missing or (allocation is not None and self.ledger.is_old(allocation)):
            self._check_open()
            check_unheld(self.ledger, wanted.key, wanted.requested.values())
            if self._conditions.obstacle is not None:
                waiting.reasons.append(self._conditions.obstacle)
                return None
            found = [find_address(wanted, pool, waiting) for pool in missing]
            if waiting.reasons:
                return None
            new = [address for address in found if address is not None]
            for pool, address in zip(missing, new, strict=True):
                pool.space.rotate(subnet_of(wanted, pool.options), address.address)
            if lost:
                until = self._conditions.steady + self._quarantine_s
                until_wall = now + self._quarantine_s
                self._allocations.replace(wanted.key, lost, new, until, until_wall)
            allocation = self._allocations.record(
                wanted.key, new, wanted.workload, now, adopted=False
            )
        assert allocation is not None
        return allocated(wanted, self._pools.values(), allocation)

    def _check_kept(self, addresses: tuple[Prefix, ...], waiting: Waiting) -> None:
        """Checks whether this peer still owns the addresses of an attachment.

        A restarted container asks again. In the meantime the node may have been removed, and
        another peer may have given the address to another pod.
        """
        self._check_open()
        if self._conditions.obstacle is not None:
            waiting.reasons.append(self._conditions.obstacle)
            return
        for address in addresses:
            pool = self._allocations.pool_of(address)
            if pool is not None:
                check_kept(pool, address, waiting)

    def _lost(self, allocation: Allocation | None, waiting: Waiting) -> frozenset[Prefix]:
        if allocation is None:
            return frozenset()
        knows_ring = self._conditions.obstacle is None and not (
            self._closed or self._conditions.forbidden
        )
        return lost_addresses(allocation, self._pools, waiting, knows_ring=knows_ring)

    def _try_claim(
        self, wanted: ClaimRequest, waiting: Waiting, now: float
    ) -> Result | DomainError | None:
        check_unheld(self.ledger, wanted.key, wanted.addresses)
        new = [a for a in wanted.addresses if self.ledger.holder(a) is None]
        allocation = self.ledger.get(wanted.key)
        kept = tuple(a for a in wanted.addresses if a not in new)
        if kept and wanted.key.container_id != NODE_CONTAINER_ID:
            self._check_kept(kept, waiting)
        if waiting.reasons:
            return None
        if new or allocation is None or self.ledger.is_old(allocation):
            self._check_open()
            if self._conditions.obstacle is not None:
                waiting.reasons.append(self._conditions.obstacle)
                return None
            for address in new:
                pool = self._allocations.pool_of(address)
                if pool is not None:
                    check_claim(pool, address, waiting)
            if waiting.reasons:
                return None
            allocation = self._allocations.record(
                wanted.key, new, wanted.workload, now, adopted=True
            )
        return Claimed(allocation.generation)

    def _check_open(self) -> None:
        if reason := self._closed or self._conditions.forbidden:
            raise NotReady(reason)
