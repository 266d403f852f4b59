"""The values of the ring: what a peer's document says, and what all documents together say.

ipam computes the view from the documents (`weave_ipam.core`). The router computes its routes from
the view. See docs/adr/0002-ring-documents.md.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass, field
from typing import NewType

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix

# The number of a peer's life. A fence ends all lives before its epoch.
Epoch = NewType("Epoch", int)
FIRST = Epoch(0)


@dataclass(frozen=True, slots=True, order=True)
class Block:
    """A part of the range. `generation` grows with each change of its owner."""

    prefix: Prefix
    generation: int


@dataclass(frozen=True, slots=True, order=True)
class Grant:
    """A block that the donor gives to one life of `to`. That life has not listed it yet.

    `generation` is that of the donor's block. `number` counts the grants of the donor's life,
    beginning with 1.
    """

    prefix: Prefix
    generation: int
    to: PeerName
    epoch: Epoch = FIRST
    number: int = 1


@dataclass(frozen=True, slots=True, order=True)
class Received:
    """The writer has listed all grants of one life of a donor up to `number`. None of them counts
    again."""

    donor: PeerName
    epoch: Epoch
    number: int


@dataclass(frozen=True, slots=True, order=True)
class Ended:
    """All lives of a peer before `epoch` have ended."""

    peer: PeerName
    epoch: Epoch


@dataclass(frozen=True, slots=True)
class Claim:
    """Space without an owner. The writer takes it when it knows that no living peer holds it.

    `number` distinguishes the claims of one peer.
    """

    number: int
    prefixes: tuple[Prefix, ...]


@dataclass(frozen=True, slots=True)
class Genesis:
    """The first ring: the names of its seeds, sorted and without duplicates."""

    seeds: tuple[PeerName, ...]

    def __post_init__(self) -> None:
        if not self.seeds:
            raise ValueError("a ring needs at least one seed")
        if list(self.seeds) != sorted(set(self.seeds)):
            raise ValueError("seeds are not sorted or hold a name twice")


@dataclass(frozen=True, slots=True)
class RingDocument:
    """The blocks of one family that one life of a peer owns. They are sorted and do not overlap.

    `granted` is the number of its last grant. `ended` names ended lives that other peers must know.
    When the writer has left permanently, it names its own life there. `stamp` names the holdings
    that this life last recorded in Coordination, and is 0 before the first ones.
    """

    universe: Prefix
    genesis: Genesis
    blocks: tuple[Block, ...] = ()
    grants: tuple[Grant, ...] = ()
    epoch: Epoch = FIRST
    granted: int = 0
    received: tuple[Received, ...] = ()
    claim: Claim | None = None
    ended: tuple[Ended, ...] = ()
    widened_from: Prefix | None = field(default=None, repr=False)
    stamp: int = field(default=0, repr=False)

    @property
    def first_range(self) -> Prefix:
        """The range that the seeds shared."""
        return self.widened_from or self.universe


@dataclass(frozen=True, slots=True)
class OwnedBlock:
    """A part of the range and its owner, after all conflicts between documents are decided."""

    prefix: Prefix
    owner: PeerName


@dataclass(frozen=True, slots=True)
class RingView:
    """The ring of one family: sorted blocks that do not overlap. Space outside them has no
    owner."""

    universe: Prefix
    blocks: tuple[OwnedBlock, ...]

    @property
    def family(self) -> Family:
        """The family of all its prefixes."""
        return self.universe.family

    def owner_of(self, address: Prefix) -> PeerName | None:
        """The peer that owns a single address of this family. None: the address has no owner."""
        index = bisect_right(self.blocks, address.address, key=lambda block: block.prefix.address)
        block = self.blocks[index - 1] if index else None
        return block.owner if block is not None and block.prefix.contains(address) else None
