"""Two machines have one peer name. Each knows only its own pods, so none may change the ring."""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import comes_to_rest, dead, fill, sixteen, twins
from tests.sim_ipam.mesh import COLLISION_S
from tests.sim_ipam.world import World, peer_name
from weave_model.errors import NotReady
from weave_model.ring import FIRST

pytestmark = pytest.mark.sim


def copy_replaces_original(world: World, *, lose_state: bool = False) -> int:
    """Starts a copy of peer 1. The two machines meet, and then only the copy reaches the others."""
    copy = world.copy(1)
    if lose_state:
        world.peers[copy].crash()
        world.peers[copy].lose_state()
        world.peers[copy].start()
    world.run(1.0)
    world.partition([1])
    world.run(1.0)
    return copy


def ends_well(world: World, copy: int, *up: int) -> None:
    world.discard(copy)
    world.run(COLLISION_S)
    comes_to_rest(world, *up)


def test_copy_without_state_does_not_end_the_life_of_the_original() -> None:
    """The copy has no pods, so its next life would claim the addresses of the original's pods."""
    world = sixteen(1, 2, 3)
    fill(world, 1, 2)

    copy = copy_replaces_original(world, lose_state=True)
    world.run(60.0)

    assert world.coordination.returns[peer_name(1)] == FIRST
    ends_well(world, copy, 1, 2, 3)


def test_copy_claims_no_space() -> None:
    """The original would not know these blocks, nor the grants from them."""
    world = sixteen(1, 2, 3)
    dead(world, 3)
    copy = copy_replaces_original(world)
    before = world.peers[copy].state.documents

    world.reclaim(2, 3)
    world.run(1.0)
    world.peers[2].crash()
    world.peers[2].start()
    world.run(50.0)

    assert world.peers[copy].state.documents == before
    ends_well(world, copy, 1, 2)


def test_reset_of_a_copy_gives_no_address_of_the_original_away() -> None:
    world = sixteen(1, 2, 3)
    fill(world, 1, 2)
    copy = copy_replaces_original(world)
    world.run(2.0)

    left = world.leave(copy)
    fill(world, 2, 16)

    assert twins(world) == set()
    assert isinstance(left.outcome, NotReady)
    assert "another machine" in str(left.outcome)
    ends_well(world, copy, 1, 2, 3)


def test_claim_needs_new_acknowledgements_after_a_copy_replaced_its_document() -> None:
    """A peer keeps its promise only while it has the document with the claim."""
    world = sixteen(1, 2, 3)
    dead(world, 3)
    disk = world.peers[1].disk()
    world.reclaim(1, 3)
    world.run(1.5)
    copy = world.copy(1, disk)
    world.run(0.1)
    world.partition([1])
    world.run(5.0)

    world.discard(copy)
    world.run(2 * COLLISION_S)

    assert not any("taken over" in note for note in world.peers[1].notes)
    comes_to_rest(world, 1, 2)
