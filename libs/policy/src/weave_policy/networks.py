"""The address blocks of a peer. All calculations use one number line for both families."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property

from weave_model.prefix import Family, Prefix, subtract
from weave_policy import spans
from weave_policy.spans import Edges

# The gap after IPv4 keeps each span within one family.
_FIRST = {Family.IPV4: 0, Family.IPV6: 1 << 33}


@dataclass(frozen=True)
class Networks:
    """Address blocks and their exceptions, as a policy lists them. They match pods as well."""

    listed: tuple[Prefix, ...]
    holes: tuple[Prefix, ...] = ()

    def __hash__(self) -> int:
        return self._hash

    @property
    def blocks(self) -> tuple[Prefix, ...]:
        """The blocks without the exceptions."""
        return tuple(subtract(self.listed, self.holes)) if self.holes else self.listed

    @cached_property
    def edges(self) -> Edges:
        """The same addresses on the number line."""
        return spans.without(_edges(self.listed), self.excepted)

    @cached_property
    def excepted(self) -> Edges:
        """The exceptions on the number line."""
        return _edges(self.holes)

    @cached_property
    def hosts(self) -> frozenset[int]:
        """The single addresses among the blocks and the exceptions."""
        return frozenset(position(each) for each in (*self.listed, *self.holes) if each.is_host)

    def contains(self, address: Prefix) -> bool:
        """Tells whether a block has the address, and no exception."""
        return spans.has(self.edges, position(address))

    def covers(self, other: Networks) -> bool:
        """Tells whether it has all addresses of the other one."""
        return all(spans.covers(self.edges, *span) for span in spans.pairs(other.edges))

    @cached_property
    def _hash(self) -> int:
        return hash((self.listed, self.holes))


def position(address: Prefix) -> int:
    """Returns the place of an address on the number line."""
    return _FIRST[address.family] + address.address


def of_family(edges: Edges, family: Family) -> Edges:
    """Returns the spans of one family, with addresses in place of positions."""
    first = _FIRST[Family.IPV6]
    border = bisect_left(edges, first)
    return edges[:border] if family is Family.IPV4 else tuple(e - first for e in edges[border:])


def _edges(blocks: Iterable[Prefix]) -> Edges:
    return spans.joined((start := position(each), start + each.size) for each in blocks)
