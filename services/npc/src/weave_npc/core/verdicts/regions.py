"""Divides addresses into regions in which the `networks` of some rules give the same answers."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable
from itertools import islice, pairwise

from weave_model.prefix import Family, Prefix, cover
from weave_policy.networks import Networks, of_family

# RFC 1112 and RFC 6666.
_RESERVED = Prefix.parse("240.0.0.0/8"), Prefix.parse("100::/64")
_NAMED_BLOCKS = 3


def regions(networks: Collection[Networks], family: Family) -> Collection[list[Prefix]]:
    """All addresses of a family, divided at the edges of the networks."""
    # At each edge, the networks that begin or end there. Each is a bit.
    toggled = defaultdict(int, {0: 0, 1 << family.bits: 0})
    for number, each in enumerate(networks):
        for edge in of_family(each.edges, family):
            toggled[edge] |= 1 << number
    found: defaultdict[int, list[Prefix]] = defaultdict(list)
    having = 0
    for start, end in pairwise(sorted(toggled)):
        having ^= toggled[start]
        found[having] += cover(family, start, end)
    return found.values()


def free_address(blocks: Iterable[Prefix], taken: Collection[Prefix]) -> Prefix | None:
    """An address of these blocks that no pod or node has."""
    for block in blocks:
        for number in range(block.address, min(block.end, block.address + len(taken) + 1)):
            address = Prefix.host(block.family, number)
            if address not in taken:
                return address
    return None


def spare_addresses(
    pod_space: Iterable[Prefix], family: Family, taken: Collection[Prefix], count: int
) -> list[Prefix]:
    """Addresses for pods that do not exist. Where the pod network has none, reserved ones."""
    blocks = [block for block in (*pod_space, *_RESERVED) if block.family is family]
    every = (Prefix.host(family, n) for block in blocks for n in range(block.address, block.end))
    return list(islice((each for each in every if each not in taken), count))


def blocks_text(blocks: Collection[Prefix]) -> str:
    """The largest blocks."""
    largest = sorted(blocks, key=lambda block: (block.length, block.address))[:_NAMED_BLOCKS]
    more = " and others" if len(blocks) > _NAMED_BLOCKS else ""
    return f"{', '.join(map(str, largest))}{more}"
