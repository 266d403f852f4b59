"""How a ring gets a wider range while its peers restart one by one.

The seeds shared the first range, so that range stays in each document. Peers with the same first
range accept each other's documents. The added space has no owner, so a peer must claim it. Only
peers with the wider range acknowledge that claim. So no pod gets an address there before all nodes
have the range.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from dataclasses import replace

from weave_ipam.core.ring.view import View
from weave_model.prefix import Prefix
from weave_model.ring import RingDocument


def fits(document: RingDocument, universe: Prefix) -> bool:
    """Returns whether the document loses nothing in this range."""
    space = [each.prefix for each in document.blocks] + [each.prefix for each in document.grants]
    return all(map(universe.contains, (document.first_range, *space)))


def resized(document: RingDocument, universe: Prefix, first: Prefix) -> RingDocument:
    """Returns the document with this range and first range."""
    if (document.universe, document.first_range) == (universe, first):
        return document
    return replace(document, universe=universe, widened_from=None if first == universe else first)


def belongs(document: RingDocument, first: Prefix) -> bool:
    """Returns whether a document counts in the ring with this first range. A peer without space
    may not know that range yet."""
    return document.first_range == first or not _has_space(document)


def first_range(
    documents: Collection[RingDocument], own: RingDocument | None, default: Prefix
) -> Prefix:
    """Returns the first range that most owners name.

    They differ only if a seed took its share of a wrong range, without contact to other peers. An
    owner gives way only to a majority that has its current range.
    """
    voters = list(filter(_has_space, documents))
    if not voters:
        return max((default, *(each.first_range for each in documents)), key=_narrowness)
    ours = None
    if own is not None and _has_space(own):
        ours = own.first_range
        voters = [v for v in voters if v.first_range == ours or v.universe == own.universe]
    votes = Counter(each.first_range for each in voters)
    return max(votes, key=lambda first: (votes[first], first == ours, _narrowness(first)))


def probe_addresses(view: View, documents: Collection[RingDocument]) -> list[Prefix]:
    """Returns the ends of narrower ranges that a node may still have. Its router uses them."""
    if view.first_range == view.universe:
        return []
    ranges = {view.first_range, *(each.universe for each in documents)}
    return [
        Prefix.host(each.family, address)
        for each in sorted(ranges)
        if each.length > view.universe.length
        and all(each.address <= s.start and s.end <= each.end for s in view.segments)
        for address in (each.address, each.end - 1)
    ]


def _has_space(document: RingDocument) -> bool:
    return bool(document.blocks or document.grants)


def _narrowness(prefix: Prefix) -> tuple[int, Prefix]:
    return prefix.length, prefix
