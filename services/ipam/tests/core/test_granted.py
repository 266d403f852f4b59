"""A grant counts once, and only between the lives that it was made by and for."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType

import pytest

from weave_ipam.core.ring.changes import Standing, give, settle
from weave_ipam.core.ring.limits import document_fault
from weave_ipam.core.ring.view import compute_view
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import FIRST, Block, Claim, Epoch, Genesis, Grant, Received, RingDocument

ME, DEAD, DONOR, NEXT = (PeerName(bytes([2, 0, 0, 0, 0, n])) for n in (1, 2, 3, 4))
UNIVERSE = Prefix.parse("10.0.0.0/28")
GENESIS = Genesis((ME,))
BLOCK, OTHER = Prefix.parse("10.0.0.8/30"), Prefix.parse("10.0.0.0/30")
SECOND = Epoch(1)


def document(
    *blocks: Block, grants: tuple[Grant, ...] = (), epoch: Epoch = FIRST, claim: Claim | None = None
) -> RingDocument:
    return RingDocument(UNIVERSE, GENESIS, blocks, grants, epoch, len(grants), claim=claim)


def follow(
    documents: Mapping[PeerName, RingDocument],
    *,
    epoch: Epoch = FIRST,
    ended: Mapping[PeerName, Epoch] = MappingProxyType({}),
) -> RingDocument:
    """The document that this peer writes if it has these documents."""
    living = {peer: one for peer, one in documents.items() if one.epoch >= ended.get(peer, FIRST)}
    view = compute_view(UNIVERSE, GENESIS, living, ended)
    settled = settle(view, documents.get(ME), living, Standing(ME, epoch, ended))
    assert settled is not None
    return settled


def test_old_document_does_not_repeat_a_grant() -> None:
    """The donor's newest document arrived before that of the next owner."""
    granting = document(grants=(Grant(BLOCK, 1, ME, number=1),))
    listed = follow({ME: document(), DONOR: granting})
    assert listed.blocks == (Block(BLOCK, 2),)
    given = give(listed, [BLOCK], NEXT, FIRST)
    passed_on = follow({ME: given, DONOR: granting, NEXT: document(Block(BLOCK, 3))})
    assert passed_on.grants == ()

    in_between = {ME: passed_on, DONOR: granting, NEXT: document()}

    assert follow(in_between).blocks == ()
    assert compute_view(UNIVERSE, GENESIS, in_between).owner_of(BLOCK.address) is None


def test_grant_expires_when_it_arrives_too_late() -> None:
    late = document(grants=(Grant(BLOCK, 1, ME, number=1),))

    told = follow({ME: document(), DONOR: late, NEXT: document(Block(BLOCK, 7))})

    assert told.blocks == ()
    assert follow({ME: told, DONOR: late, NEXT: document()}).blocks == ()


def test_newer_grant_of_the_same_addresses_counts() -> None:
    settled = follow({ME: document(), DONOR: document(grants=(Grant(BLOCK, 1, ME, number=1),))})
    given = give(settled, [BLOCK], DONOR, FIRST)
    back = document(grants=(Grant(BLOCK, 3, ME, number=2),))

    assert follow({ME: given, DONOR: back}).blocks == (Block(BLOCK, 4),)


def test_donor_drops_a_grant_that_arrived_or_cannot_arrive() -> None:
    granting = give(document(Block(UNIVERSE, 1)), [BLOCK], NEXT, FIRST)
    assert follow({ME: granting, NEXT: document()}).grants == granting.grants

    arrived = RingDocument(UNIVERSE, GENESIS, received=(Received(ME, FIRST, 1),))
    assert follow({ME: granting, NEXT: arrived}).grants == ()

    assert follow({ME: granting}, ended={NEXT: SECOND}).grants == ()


@pytest.mark.parametrize("epoch", [FIRST, Epoch(2)])
def test_peer_ignores_grants_to_its_earlier_life(epoch: Epoch) -> None:
    granting = document(grants=(Grant(BLOCK, 1, ME, epoch, 1),))

    settled = follow({ME: document(epoch=SECOND), DONOR: granting}, epoch=SECOND)

    assert settled.blocks == ()
    assert settled.received == ()


def test_new_life_begins_without_blocks_and_keeps_its_grants() -> None:
    """A donor that did not learn of the removal may still show the old grant."""
    granting = document(grants=(Grant(BLOCK, 1, ME, number=1),))
    first = follow({ME: document(), DONOR: granting})
    ended = {ME: SECOND}

    second = follow({DONOR: granting, ME: first}, epoch=SECOND, ended=ended)

    assert (second.epoch, second.blocks, second.grants) == (SECOND, (), ())
    assert second.received == first.received


def test_grant_inside_a_claim_delays_all_later_grants() -> None:
    """The receiver's document says up to which number it has all grants."""
    claiming = document(claim=Claim(1, (BLOCK,)))
    grants = (Grant(BLOCK, 1, ME, number=1), Grant(OTHER, 1, ME, number=2))
    documents = {ME: document(), DONOR: document(grants=grants), NEXT: claiming}

    assert follow(documents).blocks == ()

    claimed = follow(documents | {NEXT: document()})
    assert claimed.blocks == (Block(OTHER, 2), Block(BLOCK, 2))
    assert claimed.received == (Received(DONOR, FIRST, 2),)


def test_a_grant_needs_a_number() -> None:
    unnumbered = document(grants=(Grant(BLOCK, 1, ME, number=0),))

    assert document_fault(UNIVERSE, unnumbered) == f"the grant of {BLOCK} has no number"


def test_peer_takes_its_share_after_it_followed_another_ring() -> None:
    other = RingDocument(UNIVERSE, Genesis((DEAD,)), (Block(UNIVERSE, 4),))
    view = compute_view(UNIVERSE, GENESIS, {})

    settled = settle(view, other, {}, Standing(ME, FIRST, {}))

    assert settled is not None
    assert settled.blocks == (Block(UNIVERSE, 0),)


@dataclass(frozen=True, slots=True)
class Extended(RingDocument):
    """A ring document of a later release."""

    added: str = ""


def test_settle_keeps_a_field_that_it_does_not_compute() -> None:
    own = Extended(UNIVERSE, GENESIS, (Block(UNIVERSE, 1),), added="kept")

    settled = follow({ME: own, DONOR: document(epoch=SECOND)})

    assert isinstance(settled, Extended)
    assert settled.added == "kept"
