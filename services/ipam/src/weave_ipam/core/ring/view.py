"""Computes the owner of each address from all documents of one family.

The result does not depend on the order in which documents arrive. Each entry of a document is a
CIDR block, so two entries are nested or disjoint. If entries overlap, the higher generation wins,
then the lower name of the owner, then the stronger kind:

- LISTED: the owner's own document has the block. Only these blocks can be allocated from.
- GRANTED: the donor's document names the new owner, which will list the block with the next
  generation. A grant counts once.
- SHARE: the owner is a seed that has not written a document. The generation is 0.

Only living peers own blocks. Documents of ended lives, and grants to them, are left out before.
"""

from __future__ import annotations

import enum
from bisect import bisect_right
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from types import MappingProxyType

from weave_ipam.core.ring.genesis import shares
from weave_model.peer import PeerName
from weave_model.prefix import Prefix, cover
from weave_model.ring import (
    FIRST,
    Epoch,
    Genesis,
    Grant,
    OwnedBlock,
    RingDocument,
    RingView,
)


class Title(enum.IntEnum):
    """The kind of an entry. If one owner has two entries with the same generation, the lower value
    wins."""

    LISTED = 0
    GRANTED = 1
    SHARE = 2


@dataclass(slots=True)
class Segment:
    """The addresses from `start` to `end` - 1. They have one owner."""

    start: int
    end: int
    owner: PeerName
    generation: int
    title: Title


# The order of an entry (the negative generation), its owner and its kind. The lowest one wins.
_Best = tuple[int, PeerName, Title]
# The end of an entry, and the best one among itself and those that contain it.
_Open = tuple[int, _Best]


class View:
    """The owners of all addresses: sorted segments that do not overlap. An address outside all
    segments has no owner."""

    def __init__(
        self,
        universe: Prefix,
        genesis: Genesis,
        segments: list[Segment],
        first_range: Prefix | None = None,
    ) -> None:
        self.universe = universe
        self.first_range = first_range or universe
        self.genesis = genesis
        self.segments = segments
        self._starts = [segment.start for segment in segments]
        self._unowned: list[Prefix] | None = None
        self._sizes: dict[PeerName, int] = {}

    def within(self, prefix: Prefix) -> Iterator[Segment]:
        """Yields the parts of the segments that are inside `prefix`."""
        index = max(0, bisect_right(self._starts, prefix.address) - 1)
        end = prefix.end
        while index < len(self.segments) and self.segments[index].start < end:
            segment = self.segments[index]
            index += 1
            if segment.start >= prefix.address and segment.end <= end:
                yield segment
            elif segment.end > prefix.address:
                start, stop = max(segment.start, prefix.address), min(segment.end, end)
                yield Segment(start, stop, segment.owner, segment.generation, segment.title)

    def owner_of(self, address: int) -> PeerName | None:
        """Returns the owner of an address. None: it has none."""
        index = bisect_right(self._starts, address) - 1
        if index >= 0 and address < self.segments[index].end:
            return self.segments[index].owner
        return None

    def owned_by(self, peer: PeerName) -> list[Segment]:
        """Returns the segments of one owner."""
        return [segment for segment in self.segments if segment.owner == peer]

    def sizes(self) -> dict[PeerName, int]:
        """Returns the number of addresses of each owner."""
        if not self._sizes:
            for segment in self.segments:
                size = segment.end - segment.start
                self._sizes[segment.owner] = self._sizes.get(segment.owner, 0) + size
        return self._sizes

    def unowned(self) -> list[Prefix]:
        """Returns the space without an owner, in as few blocks as possible."""
        if self._unowned is None:
            self._unowned = self._gaps()
        return self._unowned

    def _gaps(self) -> list[Prefix]:
        gaps: list[Prefix] = []
        position = self.universe.address
        for segment in self.segments:
            if segment.start > position:
                gaps.extend(cover(self.universe.family, position, segment.start))
            position = segment.end
        gaps.extend(cover(self.universe.family, position, self.universe.end))
        return gaps

    def is_listed(self, grant: Grant) -> bool:
        """Returns whether the receiver has listed all of a grant. Parts that have a higher
        generation by now count as listed."""
        covered = grant.prefix.address
        for segment in self.within(grant.prefix):
            newer = segment.generation > grant.generation + 1 or (
                segment.title is Title.LISTED and segment.generation == grant.generation + 1
            )
            if segment.start != covered or not newer:
                return False
            covered = segment.end
        return covered == grant.prefix.end

    def ring(self) -> RingView:
        """Returns the owners in the form that routes need: sorted blocks that do not overlap, and
        as few as possible."""
        blocks: list[OwnedBlock] = []
        index = 0
        while index < len(self.segments):
            first = self.segments[index]
            end = first.end
            index += 1
            while (
                index < len(self.segments)
                and self.segments[index].start == end
                and self.segments[index].owner == first.owner
            ):
                end = self.segments[index].end
                index += 1
            blocks += [
                OwnedBlock(prefix, first.owner)
                for prefix in cover(self.universe.family, first.start, end)
            ]
        return RingView(self.universe, tuple(blocks))


def has_arrived(grant: Grant, donor: PeerName, documents: Mapping[PeerName, RingDocument]) -> bool:
    """Returns whether the document of the receiver says that it has listed this grant of
    `donor`."""
    receiver = documents.get(grant.to)
    if receiver is None:
        return False
    life = documents[donor].epoch
    return any(
        each.donor == donor and (each.epoch, each.number) >= (life, grant.number)
        for each in receiver.received
    )


def compute_view(
    universe: Prefix,
    genesis: Genesis,
    documents: Mapping[PeerName, RingDocument],
    ended: Mapping[PeerName, Epoch] = MappingProxyType({}),
    first_range: Prefix | None = None,
) -> View:
    """Computes the owners of all addresses.

    The documents must be valid, have this genesis, and come from living peers. All lives of a peer
    before its epoch in `ended` are over. The seeds shared `first_range`, by default the universe.
    """
    bits, listed = universe.family.bits, Title.LISTED
    # (address, length, -generation, owner, kind). After sorting, a block comes before the blocks
    # inside it. Of two entries for the same block, the winner comes first.
    entries: list[tuple[int, int, int, PeerName, Title]] = []
    for writer, document in documents.items():
        for block in document.blocks:
            prefix = block.prefix
            entries.append((prefix.address, prefix.length, -block.generation, writer, listed))
        for grant in document.grants:
            is_void = grant.epoch < ended.get(grant.to, FIRST)
            if is_void or has_arrived(grant, writer, documents):
                continue
            prefix = grant.prefix
            entries.append(
                (prefix.address, prefix.length, -grant.generation - 1, grant.to, Title.GRANTED)
            )
    for seed, prefix in shares(first_range or universe, genesis):
        if seed not in documents and seed not in ended:
            entries.append((prefix.address, prefix.length, 0, seed, Title.SHARE))
    entries.sort()
    view = View(universe, genesis, _sweep(entries, bits), first_range)
    if any(document.universe.length < universe.length for document in documents.values()):
        return View(universe, genesis, list(view.within(universe)), first_range)
    return view


def _sweep(entries: list[tuple[int, int, int, PeerName, Title]], bits: int) -> list[Segment]:
    segments: list[Segment] = []
    # The entries that contain the current position, from the largest block to the smallest. Each
    # one has its end, and the best entry among itself and the larger ones.
    open_entries: list[_Open] = []
    position = 0
    for address, length, order, owner, title in entries:
        position = _close(open_entries, address, position, segments)
        best = (order, owner, title)
        if open_entries:
            outer = open_entries[-1][1]
            if address > position:
                segments.append(_segment(position, address, outer))
            best = min(best, outer)
        position = address
        open_entries.append((address + (1 << (bits - length)), best))
    _close(open_entries, 1 << bits, position, segments)
    return segments


def _close(open_entries: list[_Open], to: int, position: int, segments: list[Segment]) -> int:
    """Ends the entries that end before `to`, or there. Returns the next position."""
    while open_entries and open_entries[-1][0] <= to:
        end, best = open_entries.pop()
        if end > position:
            segments.append(_segment(position, end, best))
            position = end
    return position


def _segment(start: int, end: int, best: _Best) -> Segment:
    order, owner, title = best
    return Segment(start, end, owner, -order, title)
