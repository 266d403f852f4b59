"""Which peer owns an address, as a sorted list that the packet loops can search."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from weave_model.prefix import Family, Prefix

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import TypeVar

    P = TypeVar("P")
# IPv4 addresses are written as IPv6 addresses (RFC 4291, section 2.5.5.2).
_MAPPED = 0xFFFF << 32


def ranges(blocks: Iterable[tuple[Prefix, P]]) -> Iterator[tuple[int, int, P]]:
    """The first and the last address of each range, without overlaps. Of two blocks that contain an
    address, the smaller one decides."""
    outer: list[tuple[int, P]] = []
    at = 0
    for first, negative_last, owner in sorted(map(_as_numbers, blocks), key=lambda r: r[:2]):
        while outer and outer[-1][0] < first:
            last, previous = outer.pop()
            if at <= last:
                yield at, last, previous
                at = last + 1
        if outer and at < first:
            yield at, first - 1, outer[-1][1]
        at = first
        outer.append((-negative_last, owner))
    while outer:
        last, previous = outer.pop()
        if at <= last:
            yield at, last, previous
            at = last + 1


def left_out(counts: Mapping[P, int], most: int) -> set[P]:
    """The owners with the most blocks, if all together have more than `most`. `counts`: how many
    blocks each has. So no owner takes the room of others."""
    total, found = sum(counts.values()), set()
    for owner in sorted(counts, key=counts.__getitem__, reverse=True):
        if total <= most:
            break
        total -= counts[owner]
        found.add(owner)
    return found


def _as_numbers(block: tuple[Prefix, P]) -> tuple[int, int, P]:
    prefix, owner = block
    offset = _MAPPED if prefix.family is Family.IPV4 else 0
    return prefix.address + offset, -(prefix.end - 1 + offset), owner
