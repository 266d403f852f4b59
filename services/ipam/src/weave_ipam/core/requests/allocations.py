"""The allocations of this node. Each change also changes the used and quarantined addresses."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.requests.ledger import Ledger
from weave_ipam.core.values.effects import Effect, Note, Persist, Severity
from weave_ipam.core.values.records import Allocation, QuarantineGone, QuarantineRecord, Record
from weave_ipam.core.values.results import InUse
from weave_model.attachment import NODE_CONTAINER_ID, AttachmentKey, Workload
from weave_model.prefix import Family, Prefix


class Allocations:
    """Changes the allocations, and stores the changes."""

    def __init__(self, ledger: Ledger, pools: Mapping[Family, Pool], effects: list[Effect]) -> None:
        self.ledger = ledger
        self._pools = pools
        self._effects = effects

    def load(self, quarantine: Mapping[Prefix, float], now: float, longest: float) -> None:
        """Restores the stored allocations and quarantined addresses.

        `now` and the times in `quarantine` are wall times. Each quarantine lasts at most `longest`
        seconds from now, even if the wall clock was changed.
        """
        for allocation in self.ledger.all():
            for address in allocation.addresses:
                pool = self.pool_of(address)
                if pool is not None:
                    pool.space.take(address.address, allocation.key)
        for address, until in sorted(quarantine.items(), key=lambda item: item[1]):
            pool = self.pool_of(address)
            if pool is not None and self.ledger.holder(address) is None:
                pool.space.quarantine(address.address, min(max(until - now, 0.0), longest))

    def release(
        self, key: AttachmentKey, generation: int, until: float, until_wall: float
    ) -> tuple[Prefix, ...]:
        """Releases the addresses of an attachment, and quarantines them. Returns them.

        Does nothing if the allocation has another generation. 0 stands for any. The quarantine ends
        at `until` in the time of `SteadyClock`. `until_wall` is the same moment in wall time.
        """
        allocation = self.ledger.get(key)
        if allocation is None or generation not in (0, allocation.generation):
            return ()
        allocation, records = self.ledger.remove(key)
        for address in allocation.addresses:
            pool = self.pool_of(address)
            if pool is not None:
                pool.space.release(address.address, until, allocation.workload)
                records.append(QuarantineRecord(address, until_wall))
        self._effects.append(Persist(tuple(records)))
        return allocation.addresses

    def adopt(self, in_use: Iterable[InUse], now: float) -> None:
        """Records the addresses that the router found in the kernel."""
        for found in in_use:
            # The kernel may still show an address that the node has just replaced.
            if found.key.container_id == NODE_CONTAINER_ID and self.ledger.get(found.key):
                continue
            new = [a for a in found.addresses if self.ledger.holder(a) != found.key]
            for address in new:
                holder = self.ledger.holder(address)
                if holder is not None:
                    text = f"address {address} is in use by {found.key} and by {holder}"
                    self._effects.append(Note(Severity.ERROR, text))
            free = [address for address in new if self.ledger.holder(address) is None]
            if free:
                self.record(found.key, free, found.workload, now, adopted=True)

    def record(
        self,
        key: AttachmentKey,
        addresses: list[Prefix],
        workload: Workload,
        now: float,
        *,
        adopted: bool,
    ) -> Allocation:
        """Adds addresses to the allocation of an attachment, or creates the allocation."""
        allocation, changes = self.ledger.add(key, addresses, workload, now, adopted=adopted)
        records: list[Record] = list(changes)
        for address in addresses:
            pool = self.pool_of(address)
            if pool is not None:
                if address.address in pool.space.quarantined:
                    records.append(QuarantineGone(address))
                pool.space.take(address.address, key)
        self._effects.append(Persist(tuple(records)))
        return allocation

    def replace(
        self,
        key: AttachmentKey,
        lost: Iterable[Prefix],
        new: Iterable[Prefix],
        until: float,
        until_wall: float,
    ) -> None:
        """Releases the lost addresses of this node. The caller must record the new addresses
        next."""
        self.ledger.drop(key, lost)
        records: list[Record] = []
        for address in sorted(lost):
            pool = self.pool_of(address)
            if pool is not None:
                # The node uses the old address until the router has set the new one. So the old
                # address is quarantined, too.
                pool.space.release(address.address, until)
                records.append(QuarantineRecord(address, until_wall))
        self._effects.append(Persist(tuple(records)))
        old, others = (" ".join(map(str, sorted(some))) for some in (lost, new))
        text = f"{old} belongs to another peer now: this node uses {others} instead"
        self._effects.append(Note(Severity.WARNING, text))

    def pool_of(self, address: Prefix) -> Pool | None:
        """Returns the pool of an address. None: the address is outside all ranges, so it is only
        recorded."""
        pool = self._pools.get(address.family)
        if pool is not None and pool.options.universe.contains(address):
            return pool
        return None
