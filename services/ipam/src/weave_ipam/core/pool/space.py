"""The addresses of one family on this peer: free, used, quarantined or conflicting.

This peer holds the blocks in its own ring document. An address is free if this peer holds it, no
attachment uses it, and it is neither quarantined nor reserved. A used address that this peer does
not hold is conflicting until its attachment is gone.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from itertools import chain

from weave_ipam.core.pool.intervals import IntervalSet
from weave_model.attachment import AttachmentKey, Workload
from weave_model.prefix import Family, Prefix, coalesce, cover, subtract

# The pool remembers the last allocated address of this many subnets. In others the search begins at
# the first address.
MAX_CURSORS = 256
# After this many allocations, the search begins at the first address again. So the pods stay close
# together, and large blocks stay free for other peers.
ROTATION = 512


class Space:
    """The addresses of one family on this peer. All times are in the time of `SteadyClock`."""

    def __init__(self, family: Family) -> None:
        self.family = family
        self.used: dict[int, AttachmentKey] = {}
        # Quarantined addresses, each with the end of its quarantine. The quarantine that ends first
        # comes first.
        self.quarantined: dict[int, float] = {}
        # The last workload of each quarantined address, if it is known.
        self.former: dict[int, Workload] = {}
        self.conflicting: set[int] = set()
        # Grows with each change of the set of free addresses.
        self.changes = 0
        self._taken = IntervalSet()
        self._taken_in_held = 0
        self._reserved: dict[str, list[Prefix]] = {}
        self._blocks: list[Prefix] = []
        # The blocks without the reserved addresses.
        self._held_starts: list[int] = []
        self._held_ends: list[int] = []
        # For each subnet: the begin of the next search, and the allocations in this rotation.
        self._cursors: dict[Prefix, tuple[int, int]] = {}

    # Blocks of this peer

    def set_held(self, prefixes: Iterable[Prefix]) -> None:
        """Replaces the blocks of this peer."""
        self.changes += 1
        self._held_starts, self._held_ends = [], []
        self._blocks = coalesce(prefixes)
        for prefix in subtract(self._blocks, chain(*self._reserved.values())):
            if self._held_ends and self._held_ends[-1] == prefix.address:
                self._held_ends[-1] = prefix.end
            else:
                self._held_starts.append(prefix.address)
                self._held_ends.append(prefix.end)
        self._taken_in_held = sum(
            self._taken.count(start, end)
            for start, end in zip(self._held_starts, self._held_ends, strict=True)
        )
        self.conflicting = {address for address in self.used if not self.is_held(address)}

    def reserve(self, purpose: str, prefixes: list[Prefix]) -> bool:
        """Replaces the addresses that are kept for a purpose. Returns whether they have changed."""
        if prefixes == self._reserved.get(purpose, []):
            return False
        self._reserved[purpose] = prefixes
        self.set_held(self._blocks)
        return True

    def is_reserved(self, address: int) -> bool:
        """Returns whether the address is never free."""
        return any(each.contains_address(address) for each in chain(*self._reserved.values()))

    def is_held(self, address: int) -> bool:
        """Returns whether the address is in a block of this peer."""
        if self._reserved and self.is_reserved(address):
            return any(each.contains_address(address) for each in self._blocks)
        return self._is_usable(address)

    def _is_usable(self, address: int) -> bool:
        index = bisect_right(self._held_starts, address) - 1
        return index >= 0 and address < self._held_ends[index]

    def is_free(self, address: int) -> bool:
        """Returns whether the address can be allocated now."""
        return (
            address not in self.used
            and address not in self.quarantined
            and self._is_usable(address)
        )

    def free_count(self) -> int:
        """Returns the number of free addresses."""
        return sum(self._held_ends) - sum(self._held_starts) - self._taken_in_held

    def usable_count(self, subnet: Prefix) -> int:
        """Returns the number of free addresses in `subnet` that `find` can return."""
        first, end = allocatable(subnet)
        starts, ends = self._held_starts, self._held_ends
        if starts and starts[0] >= subnet.address and ends[-1] <= subnet.end:
            edges = (*range(subnet.address, first), *range(end, subnet.end))
            return self.free_count() - sum(map(self.is_free, edges))
        return sum(
            stop - start
            for low, high in self._held_in(first, end)
            for start, stop in self._taken.gaps(low, high)
        )

    def free_runs(
        self, within: Prefix, kept: frozenset[int] = frozenset()
    ) -> Iterator[tuple[int, int]]:
        """Yields the runs [start, end) of free addresses inside `within`, in order. Leaves out the
        addresses in `kept`."""
        inside = sorted(filter(within.contains_address, kept))
        for low, high in self._held_in(within.address, within.end):
            for start, end in self._taken.gaps(low, high):
                position = start
                for address in inside:
                    if start <= address < end:
                        if position < address:
                            yield position, address
                        position = address + 1
                if position < end:
                    yield position, end

    def is_known_to(self, address: int, workload: Workload) -> bool:
        """Returns whether `workload` was the last one with this quarantined address. A pod that is
        created again under its old name can keep its address."""
        former = self.former.get(address)
        return (
            former is not None
            and bool(workload.name)
            and (former.namespace, former.name) == (workload.namespace, workload.name)
        )

    def conflicting_prefixes(self) -> list[Prefix]:
        """Returns the used addresses that this peer does not hold."""
        return [Prefix.host(self.family, address) for address in self.conflicting]

    # Changes of single addresses

    def take(self, address: int, key: AttachmentKey) -> None:
        """`key` uses the address from now on. The address may have been free, quarantined or
        conflicting before."""
        if address in self.quarantined:
            self.end_quarantine(address)
        self.used[address] = key
        self._mark(address)
        if not self.is_held(address):
            self.conflicting.add(address)

    def release(self, address: int, until: float, former: Workload | None = None) -> None:
        """Ends the use of an address, and quarantines it until the time `until`. The `former`
        workload may get it back earlier."""
        del self.used[address]
        if former is not None:
            self.former[address] = former
        self.conflicting.discard(address)
        self.quarantined[address] = until

    def quarantine(self, address: int, until: float) -> None:
        """Quarantines an unused address until the time `until`."""
        self.quarantined[address] = until
        self._mark(address)

    def end_quarantine(self, address: int) -> None:
        """Ends the quarantine of an address."""
        self.changes += 1
        del self.quarantined[address]
        self.former.pop(address, None)
        self._taken.discard(address)
        if self._is_usable(address):
            self._taken_in_held -= 1

    def end_quarantines(self, now: float) -> list[int]:
        """Ends each quarantine whose time is over. Returns the addresses."""
        over: list[int] = []
        for address, until in self.quarantined.items():
            if until > now:
                break
            over.append(address)
        for address in over:
            self.end_quarantine(address)
        return over

    def has_quarantined(self, prefix: Prefix) -> bool:
        """Returns whether an address inside `prefix` will become free after its quarantine."""
        return any(
            prefix.contains_address(address) and self._is_usable(address)
            for address in self.quarantined
        )

    # Selection of addresses

    def find(self, subnet: Prefix) -> int | None:
        """Returns the next free address in `subnet`, or None. The search begins behind the address
        that was allocated last.

        It never returns the first or the last address of the subnet. In IPv4 these are the network
        and the broadcast address, in IPv6 anycast addresses (RFC 4291, 2.6.1; RFC 2526). The router
        gives those of the whole range to its probe pods.
        """
        first, end = allocatable(subnet)
        begin, _ = self._cursors.get(subnet, (first, 0))
        address = self._first_free(begin, end)
        if address is None:
            address = self._first_free(first, begin)
        return address

    def rotate(self, subnet: Prefix, address: int) -> None:
        """Makes the next search in `subnet` begin behind `address`, unless a rotation ends."""
        if subnet not in self._cursors and len(self._cursors) >= MAX_CURSORS:
            del self._cursors[next(iter(self._cursors))]
        _, count = self._cursors.pop(subnet, (0, 0))
        if count + 1 < ROTATION:
            self._cursors[subnet] = address + 1, count + 1

    def gift(
        self, within: Prefix, kept: frozenset[int] = frozenset(), size: int | None = None
    ) -> Prefix | None:
        """Returns the block for a peer that requests one inside `within`. None: there is no free
        block. The block has none of the addresses in `kept`.

        It is the largest free block, and the last one if several have the same size. If it has well
        over half of the free addresses, the peer gets only its upper half. If that is more
        than `size`, a power of two, the peer gets a block of this size.

        Each granted block has an address that `find` can return. Otherwise peers without free
        addresses could grant a useless block to each other again and again.
        """
        if within.is_host and self.is_reserved(address := within.address):
            # A pod of the peer has had it since before the reservation.
            is_taken = address in self.used or address in self.quarantined or address in kept
            return within if self.is_held(address) and not is_taken else None
        first, end_usable = allocatable(within)
        best: Prefix | None = None
        free: list[Prefix] = []
        total = 0
        for start, end in self.free_runs(within, kept):
            total += end - start
            for prefix in cover(self.family, start, end):
                if prefix.end > first and prefix.address < end_usable:
                    free.append(prefix)
                    if best is None or prefix.length <= best.length:
                        best = prefix
        if best is None:
            return None
        most = best.size // 2 if not best.is_host and 16 * best.size > 9 * total else best.size
        if size is not None and size < most:
            best, most = self._best_fit(free, size), size
        while best.size > most:
            lower, upper = best.halves()
            best = upper if upper.address < end_usable else lower
        return best

    def _best_fit(self, free: list[Prefix], size: int) -> Prefix:
        """The last free prefix with room in the smallest block. So this peer keeps few blocks."""
        starts = [block.address for block in self._blocks]
        fitting = [
            (self._blocks[bisect_right(starts, prefix.address) - 1].length, prefix.address, index)
            for index, prefix in enumerate(free)
            if prefix.size >= size
        ]
        return free[max(fitting)[2]]

    def _first_free(self, start: int, end: int) -> int | None:
        for held_start, held_end in self._held_in(start, end):
            address = self._taken.end_of_run(held_start)
            if address < held_end:
                return address
        return None

    def _held_in(self, start: int, end: int) -> Iterator[tuple[int, int]]:
        index = max(0, bisect_right(self._held_starts, start) - 1)
        while index < len(self._held_starts) and self._held_starts[index] < end:
            low, high = max(start, self._held_starts[index]), min(end, self._held_ends[index])
            if low < high:
                yield low, high
            index += 1

    def _mark(self, address: int) -> None:
        if self._taken.end_of_run(address) == address:
            self.changes += 1
            self._taken.add(address)
            if self._is_usable(address):
                self._taken_in_held += 1


def allocatable(subnet: Prefix) -> tuple[int, int]:
    """Returns the range [first, end) of the addresses that pods can get in a subnet.

    These are all addresses except the first and the last one. A subnet with one or two addresses
    has no exceptions (RFC 3021, RFC 6164).
    """
    if subnet.size <= 2:
        return subnet.address, subnet.end
    return subnet.address + 1, subnet.end - 1
