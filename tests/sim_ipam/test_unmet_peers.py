"""Peers that have never met, or that gossip has forgotten."""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import (
    cluster,
    comes_to_rest,
    dead,
    fill,
    removed,
    seeds,
    sixteen,
    twins,
    why,
)
from tests.sim_ipam.coordination_client import CoordinationClient
from tests.sim_ipam.world import World, peer_name

pytestmark = pytest.mark.sim


@pytest.mark.usefixtures("without_holdings")
def test_claim_waits_for_a_removed_peer_that_gossip_has_forgotten() -> None:
    """Seed 5000484: the removed peer still ran, and Coordination had lost its return."""
    world = sixteen(1, 2, 3)
    fill(world, 3, 3)
    world.partition([3])
    world.run(1.0)
    removal = world.reclaim(1, 3)
    world.run(0.5)
    world.mesh.remove_peer(world.peers[1].replica, peer_name(3))
    world.mesh.links_changed()
    world.coordination.lose_records()
    world.run(60.0)
    for number in (1, 2):
        fill(world, number, 16)

    assert not removal.is_answered
    assert twins(world) == set()
    comes_to_rest(world, 1, 2, 3)


def test_two_peers_that_never_met_do_not_both_take_the_space_of_a_third() -> None:
    """Seed 5000520: both knew the first ring only from Coordination."""
    world = World("10.0.0.0/28", quarantine_s=0.0)
    world.partition([1], [2], [3])
    for number in (1, 2, 3):
        world.add(number, seeds(1))
    world.run(5.0)
    dead(world, 1)
    for number in (2, 3):
        world.reclaim(number, 1)
    world.run(10.0)
    for number in (2, 3):
        fill(world, number, 16)

    assert twins(world) == set()
    comes_to_rest(world, 2, 3)


def _return_apart(world: World) -> None:
    """Peers 2 and 3 start again one after the other, without a path between them."""
    world.start_node(2)
    world.run(60.0)
    fill(world, 2, 16)
    world.partition([2], [3])
    world.start_node(3)
    world.run(5.0)
    fill(world, 3, 16)


def test_returning_peer_takes_no_space_of_an_owner_that_it_never_met() -> None:
    """Seed 5000825: the owner joined after the removal, and was down when the peer came back."""
    world = sixteen(1, 2)
    dead(world, 2)
    removed(world, 1, 2)
    world.add(3, seeds(1, 2))
    world.run(5.0)
    dead(world, 1)
    removed(world, 3, 1)
    dead(world, 3)

    _return_apart(world)

    assert twins(world) == set()
    comes_to_rest(world, 2, 3)


def test_returning_peer_takes_no_space_of_a_receiver_that_it_never_met() -> None:
    """The only peer that this one has met leaves, and grants its blocks to the receiver."""
    world = sixteen(1, 2)
    dead(world, 2)
    removed(world, 1, 2)
    world.add(3, seeds(1, 2))
    world.run(5.0)
    left = world.leave(1)
    world.run(10.0)
    assert left.is_answered
    dead(world, 1, 3)

    _return_apart(world)

    assert twins(world) == set()
    comes_to_rest(world, 2, 3)


def test_claim_does_not_wait_for_claimants_of_long_ago() -> None:
    """Coordination keeps only the newest fences. So a new peer cannot read that the claimant, which
    an old fence names, was removed itself.
    """
    world = cluster("10.0.0.0/28", 1)
    for number in (2, 3):
        world.add(number, seeds(1))
        world.run(5.0)
        dead(world, number - 1)
        removed(world, number, number - 1)
    del world.coordination.fences[peer_name(2)]
    world.add(4, seeds(1))
    world.run(5.0)

    dead(world, 3)
    removed(world, 4, 3)

    assert world.owners(4) == {"10.0.0.0/28": 4}


@pytest.mark.usefixtures("without_holdings")
def test_claim_waits_for_a_node_that_joined_while_the_claimant_was_off() -> None:
    """No fence names peer 3, and the only peer that knew it is dead."""
    world = sixteen(1, 2)
    dead(world, 1)
    world.add(3, seeds(1, 2))
    fill(world, 3, 4)
    dead(world, 2)
    world.partition([1], [3])
    world.start_node(1)
    world.run(5.0)

    removal = world.reclaim(1, 2)
    world.run(10.0)
    for number in (1, 3):
        fill(world, number, 16)

    assert not removal.is_answered
    assert twins(world) == set()
    comes_to_rest(world, 1, 3)


@pytest.mark.usefixtures("without_holdings")
def test_node_that_died_before_any_contact_can_be_removed() -> None:
    """It has registered in Coordination, so claims wait for it."""
    world = sixteen(1, 2)
    world.partition([1, 2], [3])
    world.add(3, seeds(1, 2))
    world.run(5.0)
    dead(world, 2, 3)

    removal = world.reclaim(1, 2)
    world.run(20.0)
    reason = why(world, 1, removal)
    removed(world, 1, 3)

    assert f"{peer_name(3)} to acknowledge the claim" in reason
    assert removal.is_answered
    assert world.owners(1) == {"10.0.0.0/28": 1}


def test_new_peer_gets_no_block_before_it_is_registered(monkeypatch: pytest.MonkeyPatch) -> None:
    """Reads of Coordination may work while writes fail. A claim would not wait for this peer."""
    world = sixteen(1, 2)
    monkeypatch.setattr(CoordinationClient, "_register_return", lambda self, effect: None)

    world.add(3, seeds(1, 2))
    call = world.allocate(3, "pod")
    world.run(10.0)

    assert "Coordination to register" in why(world, 3, call)


def test_old_document_does_not_replace_the_registration(monkeypatch: pytest.MonkeyPatch) -> None:
    """The document may be from an earlier installation."""
    world = sixteen(1, 2)
    dead(world, 2)
    del world.coordination.returns[peer_name(2)]
    monkeypatch.setattr(CoordinationClient, "_register_return", lambda self, effect: None)

    world.start_node(2)
    call = world.allocate(2, "pod")
    world.run(10.0)

    assert "Coordination to register" in why(world, 2, call)
