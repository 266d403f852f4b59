"""Changes of this peer's own ring document. Each function returns the next document.

A block always has an owner while it moves, also after a crash (docs/adr/0002). The donor moves the
block to its grants (`give`). The receiver adds it to its blocks, and the donor then drops the grant
(both in `settle`).
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple

from weave_ipam.core.ring.limits import MAX_GENERATION
from weave_ipam.core.ring.view import Title, View, has_arrived
from weave_ipam.core.ring.widening import belongs
from weave_model.peer import PeerName
from weave_model.prefix import Prefix, cover, subtract
from weave_model.ring import (
    FIRST,
    Block,
    Claim,
    Epoch,
    Grant,
    Received,
    RingDocument,
)


class Offer(NamedTuple):
    """A grant to this peer that it has not listed yet. `epoch` is the life of the donor."""

    donor: PeerName
    epoch: Epoch
    grant: Grant


@dataclass(frozen=True, slots=True)
class Standing:
    """The conditions of this peer, from which its next document follows.

    `epoch` is its life, `ended` has the ended lives of all peers, and `claim` is its current claim.
    `permitted` has the offers that it may list. None: it may list all.
    """

    me: PeerName
    epoch: Epoch
    ended: Mapping[PeerName, Epoch]
    claim: Claim | None = None
    permitted: Container[Offer] | None = None


def settle(
    view: View,
    own: RingDocument | None,
    documents: Mapping[PeerName, RingDocument],
    standing: Standing,
) -> RingDocument | None:
    """Returns the next document of this peer. None: it needs no document.

    - It lists the blocks that this peer owns in `view`, and the blocks that other peers have
      granted to it.
    - It leaves out blocks that another peer owns now.
    - It drops grants that the receiver has listed.

    `own` is the current document. Its blocks and grants do not count if it is from another life or
    names another first ring. `documents` are those from which `view` was computed.
    """
    is_new_here = own is None or own.genesis != view.genesis or not belongs(own, view.first_range)
    has_share = is_new_here and standing.epoch == FIRST
    received = own.received if own is not None else ()
    if own is None or own.epoch < standing.epoch or is_new_here:
        # A life never repeats the number of a grant, not even in another ring.
        granted = own.granted if own is not None and own.epoch == standing.epoch else 0
        present = RingDocument(view.universe, view.genesis, received=received, granted=granted)
    else:
        present = own
    blocks = [
        Block(prefix, segment.generation)
        for segment in view.owned_by(standing.me)
        if segment.title is Title.LISTED or (segment.title is Title.SHARE and has_share)
        for prefix in cover(view.universe.family, segment.start, segment.end)
    ]
    arrived, received = _arrivals(view, present, documents, standing)
    grants = tuple(
        grant
        for grant in present.grants
        if grant.epoch >= standing.ended.get(grant.to, FIRST)
        and not has_arrived(grant, standing.me, documents)
        and not view.is_listed(grant)
    )
    # The claims of other peers must learn of each life that ends, also if this peer leaves.
    has_ended_life = standing.epoch > FIRST or standing.me in standing.ended
    if own is None and not (blocks or arrived or received or has_ended_life or standing.claim):
        return None
    return replace(
        present,
        blocks=coalesced([*blocks, *arrived]),
        grants=grants,
        epoch=standing.epoch,
        received=received,
        claim=standing.claim,
    )


def offers(documents: Mapping[PeerName, RingDocument], standing: Standing) -> Iterator[Offer]:
    """Yields the grants that this peer can list now.

    The grants of each donor are taken in order. If one is inside the claim of another peer, or is
    not permitted, it waits. Then the later grants of that donor wait, too.
    """
    me, permitted = standing.me, standing.permitted
    claimed = [
        prefix
        for writer, document in documents.items()
        if writer != me and document.claim is not None
        for prefix in document.claim.prefixes
    ]
    for donor, document in documents.items():
        ours = [g for g in document.grants if g.to == me and g.epoch == standing.epoch]
        if donor == me or not ours:
            continue
        for grant in sorted(ours, key=lambda grant: grant.number):
            if has_arrived(grant, donor, documents):
                continue
            offer = Offer(donor, document.epoch, grant)
            is_claimed = any(prefix.overlaps(grant.prefix) for prefix in claimed)
            if is_claimed or (permitted is not None and offer not in permitted):
                break
            yield offer


def _arrivals(
    view: View,
    own: RingDocument,
    documents: Mapping[PeerName, RingDocument],
    standing: Standing,
) -> tuple[list[Block], tuple[Received, ...]]:
    """Returns the new blocks that other peers have granted to this one, and the next list
    `received`."""
    known = {each.donor: each for each in own.received}
    blocks: list[Block] = []
    for donor, epoch, grant in offers(documents, standing):
        blocks += _granted(view, grant, standing.me)
        known[donor] = Received(donor, epoch, grant.number)
    ended = standing.ended
    received = [each for each in known.values() if each.epoch >= ended.get(each.donor, FIRST)]
    return blocks, tuple(sorted(received))


def _granted(view: View, grant: Grant, me: PeerName) -> list[Block]:
    """Returns the parts of a grant that this peer owns. An entry with a higher generation may have
    won the others."""
    return [
        Block(prefix, segment.generation)
        for segment in view.within(grant.prefix)
        if segment.owner == me
        and segment.title is Title.GRANTED
        and segment.generation == grant.generation + 1 < MAX_GENERATION
        for prefix in cover(view.universe.family, segment.start, segment.end)
    ]


def give(own: RingDocument, prefixes: Iterable[Prefix], to: PeerName, epoch: Epoch) -> RingDocument:
    """Moves `prefixes` from the blocks to the grants, for the life `epoch` of the peer `to`.

    A block with the highest possible generation stays, because its next owner could not increase
    the generation.
    """
    wanted = list(prefixes)
    blocks: list[Block] = []
    grants: list[Grant] = []
    for block in own.blocks:
        given = [
            _common(block.prefix, prefix) for prefix in wanted if block.prefix.overlaps(prefix)
        ]
        if not given or block.generation + 1 >= MAX_GENERATION:
            blocks.append(block)
            continue
        blocks.extend(Block(rest, block.generation) for rest in subtract([block.prefix], given))
        for prefix in given:
            number = own.granted + len(grants) + 1
            grants.append(Grant(prefix, block.generation, to, epoch, number))
    return replace(
        own,
        blocks=coalesced(blocks),
        grants=tuple(sorted((*own.grants, *grants))),
        granted=own.granted + len(grants),
    )


def take(own: RingDocument, prefixes: Iterable[Prefix], generation: int) -> RingDocument:
    """Adds `prefixes`, which had no owner, to the blocks."""
    blocks = [Block(prefix, min(generation, MAX_GENERATION // 2)) for prefix in prefixes]
    return replace(own, blocks=coalesced([*own.blocks, *blocks]))


def renewed(view: View, me: PeerName, epoch: Epoch, used: Iterable[Prefix]) -> RingDocument:
    """Returns the first document of the life `epoch`, after a loss of state.

    It keeps the `used` single addresses that this peer owns in `view`. A donor never grants an
    address in use. So these are safe even if `view` has an old document of this peer.
    """
    blocks = [
        Block(address, segment.generation)
        for address in used
        for segment in view.within(address)
        if segment.owner == me and segment.generation < MAX_GENERATION
    ]
    return RingDocument(view.universe, view.genesis, coalesced(blocks), epoch=epoch)


def held(own: RingDocument) -> list[Prefix]:
    """Returns the prefixes of all blocks."""
    return [block.prefix for block in own.blocks]


def coalesced(blocks: Iterable[Block]) -> tuple[Block, ...]:
    """Sorts the blocks of one owner, and joins neighbours to larger blocks. A joined block has the
    higher generation of both."""
    merged: list[Block] = []
    for block in sorted(blocks):
        merged.append(block)
        while (
            len(merged) > 1
            and merged[-1].prefix.length > 0
            and merged[-1].prefix.length == merged[-2].prefix.length
            and merged[-1].prefix.parent() == merged[-2].prefix.parent()
        ):
            upper, lower = merged.pop(), merged.pop()
            generation = max(upper.generation, lower.generation)
            merged.append(Block(upper.prefix.parent(), generation))
    return tuple(merged)


def _common(one: Prefix, other: Prefix) -> Prefix:
    return other if one.contains(other) else one
