"""The addresses of each attachment, in all families and outside them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from weave_ipam.core.values.records import (
    Allocation,
    AllocationGone,
    AllocationRecord,
    CounterRecord,
    Record,
)
from weave_model.attachment import NODE_CONTAINER_ID, AttachmentKey, Workload
from weave_model.prefix import Prefix

# One write reserves this many generations. After a restart the unused ones are skipped.
RESERVED_GENERATIONS = 1024


class Ledger:
    """The allocations of this peer. Each change returns the records that the caller must store."""

    def __init__(
        self, allocations: Mapping[AttachmentKey, Allocation], generation: int, boot_generation: int
    ) -> None:
        self._boot_generation = boot_generation
        self._allocations = dict(allocations)
        # Only a damaged store can have two allocations of one address. Then the newer one keeps it.
        self._holders = {
            address: allocation.key
            for allocation in sorted(allocations.values(), key=lambda one: one.generation)
            for address in allocation.addresses
        }
        self._next = max(
            [generation, *(allocation.generation + 1 for allocation in allocations.values())]
        )
        self._reserved = self._next

    @property
    def was_used(self) -> bool:
        """Whether this store has ever had an allocation."""
        return self._next > 1

    def get(self, key: AttachmentKey) -> Allocation | None:
        """Returns the allocation of an attachment. None: it has none."""
        return self._allocations.get(key)

    def all(self) -> tuple[Allocation, ...]:
        """Returns all allocations, sorted by attachment."""
        return tuple(self._allocations[key] for key in sorted(self._allocations))

    def is_old(self, allocation: Allocation) -> bool:
        """Returns whether the allocation of a container is from an earlier boot. The audit releases
        it, unless `add` gives it a new generation."""
        is_node = allocation.key.container_id == NODE_CONTAINER_ID
        return allocation.generation < self._boot_generation and not is_node

    def holder(self, address: Prefix) -> AttachmentKey | None:
        """Returns the attachment on this node that has the address. None: there is none."""
        return self._holders.get(address)

    def add(
        self,
        key: AttachmentKey,
        addresses: Iterable[Prefix],
        workload: Workload,
        now: float,
        *,
        adopted: bool,
    ) -> tuple[Allocation, list[Record]]:
        """Adds addresses to the allocation of an attachment, or creates the allocation. No other
        attachment may have the addresses.

        Returns the new allocation and the records to store.
        """
        before = self._allocations.get(key)
        records: list[Record] = []
        if self._next >= self._reserved:
            self._reserved = self._next + RESERVED_GENERATIONS
            records.append(CounterRecord(self._reserved))
        more = tuple(addresses)
        if before is None:
            allocation = Allocation(key, tuple(sorted(more)), workload, self._next, now, adopted)
        else:
            both = tuple(sorted({*before.addresses, *more}))
            allocation = Allocation(
                key, both, before.workload, self._next, before.since, before.adopted or adopted
            )
        self._next += 1
        self._allocations[key] = allocation
        self._holders.update(dict.fromkeys(more, key))
        records.append(AllocationRecord(allocation))
        return allocation, records

    def drop(self, key: AttachmentKey, addresses: Iterable[Prefix]) -> None:
        """Removes addresses from an allocation. The caller must call `add` next, because only the
        records of `add` contain this change."""
        allocation, dropped = self._allocations[key], frozenset(addresses)
        kept = tuple(address for address in allocation.addresses if address not in dropped)
        self._allocations[key] = replace(allocation, addresses=kept)
        for address in dropped:
            if self._holders.get(address) == key:
                del self._holders[address]

    def remove(self, key: AttachmentKey) -> tuple[Allocation, list[Record]]:
        """Removes the allocation of an attachment, which must have one. Returns it and the records
        to store."""
        allocation = self._allocations.pop(key)
        for address in allocation.addresses:
            if self._holders.get(address) == key:
                del self._holders[address]
        return allocation, [AllocationGone(key)]
