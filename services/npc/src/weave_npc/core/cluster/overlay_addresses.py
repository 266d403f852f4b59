"""Decides which address blocks of policies mean the overlay address of a node.

Packets between a node and pods have its overlay address, which ipam chooses among those of pods.
Policies know a node by the addresses in its Node object. So the overlay address matches if one of
those is in a block, and none is in an exception. There are two other cases:

- A block or exception that is exactly the overlay address decides.
- In a family in which the Node object has no address, the overlay address stands for itself.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterator
from hashlib import blake2b
from itertools import chain
from typing import NamedTuple

from weave_model.prefix import Prefix
from weave_policy import spans
from weave_policy.facts import Node
from weave_policy.networks import Networks, position
from weave_policy.spans import Edges


class _Sorted(NamedTuple):
    """Sorted positions of addresses, each with that of its overlay address."""

    keys: list[int]
    overlay: list[int]

    def count(self, edges: Edges) -> int:
        return sum(
            bisect_left(self.keys, b) - bisect_left(self.keys, a) for a, b in spans.pairs(edges)
        )

    def within(self, edges: Edges) -> Iterator[int]:
        return chain.from_iterable(
            self.overlay[bisect_left(self.keys, start) : bisect_left(self.keys, end)]
            for start, end in spans.pairs(edges)
        )


class OverlayAddresses:
    """The overlay addresses of all nodes, each with the addresses that it stands for."""

    def __init__(self) -> None:
        self._known_as: dict[Prefix, tuple[Prefix, ...]] = {}
        # The overlay addresses, those of the Node objects, and a digest. None: one has changed.
        self._sorted: tuple[_Sorted, _Sorted, str] | None = None

    @property
    def digest(self) -> str:
        """It changes with any of the addresses."""
        return self._sort()[2]

    def follow(self, before: Node | None, after: Node | None) -> None:
        """Takes the change of one node."""
        old, new = known_as(before), known_as(after)
        if old != new or not new.items() <= self._known_as.items():
            self._sorted = None
        for address, meant in old.items():
            # Another node may have got the address already.
            if self._known_as.get(address) == meant:
                del self._known_as[address]
        self._known_as |= new

    def matches(self, networks: Networks, address: Prefix) -> bool:
        """Whether the blocks mean the address of a packet."""
        meant = self._known_as.get(address)
        if meant is None or position(address) in networks.hosts:
            return networks.contains(address)
        is_excepted = any(spans.has(networks.excepted, position(each)) for each in meant)
        return not is_excepted and any(map(networks.contains, meant))

    def concerned(self, peers: Collection[Networks]) -> int:
        """Returns the most overlay addresses that `for_packets` can add or take out."""
        overlay, meant, _ = self._sort()
        counts = (overlay.count(each.edges) + meant.count(each.edges) for each in peers)
        return min(sum(counts), len(overlay.keys))

    def for_packets(self, peers: Collection[Networks]) -> Edges:
        """Returns exactly the addresses that match one of the peers."""
        overlay, meant, _ = self._sort()
        listed = spans.joined(span for each in peers for span in spans.pairs(each.edges))
        inside, matching = set(overlay.within(listed)), set[int]()
        for each in peers if overlay.keys else ():
            by_node = set(meant.within(each.edges)).difference(meant.within(each.excepted))
            if by_node or inside:
                exact = inside & each.hosts
                matching |= (by_node - each.hosts) | {a for a in exact if spans.has(each.edges, a)}
        added, removed = (
            [(a, a + 1) for a in each] for each in (matching - inside, inside - matching)
        )
        return spans.without(spans.joined((*spans.pairs(listed), *added)), spans.joined(removed))

    def _sort(self) -> tuple[_Sorted, _Sorted, str]:
        if self._sorted is not None:
            return self._sorted
        overlay = sorted(map(position, self._known_as))
        meant = sorted(
            (position(each), position(address))
            for address, listed in self._known_as.items()
            for each in listed
        )
        by_meant = _Sorted([key for key, _ in meant], [each for _, each in meant])
        digest = blake2b(str(meant).encode(), digest_size=16).hexdigest()
        self._sorted = _Sorted(overlay, overlay), by_meant, digest
        return self._sorted


def known_as(node: Node | None) -> dict[Prefix, tuple[Prefix, ...]]:
    """The overlay addresses of a node that stand for others."""
    if node is None:
        return {}
    return {
        address: meant
        for address in node.overlay
        if (meant := tuple(each for each in node.addresses if each.family is address.family))
    }
