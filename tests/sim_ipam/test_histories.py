"""Histories in which earlier ways to take space over gave addresses twice or lost them.

The names and seeds are those under which they were found.
"""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import (
    cluster,
    comes_to_rest,
    dead,
    fill,
    grants_of,
    removed,
    sixteen,
    twins,
    why,
)
from tests.sim_ipam.network import Links
from tests.sim_ipam.world import address_of, peer_name
from weave_ipam.core.values.results import Allocated, Reclaimed

pytestmark = pytest.mark.sim


@pytest.mark.parametrize("returns", [False, True])
def test_claim_takes_no_space_that_was_granted_in_an_unseen_document(*, returns: bool) -> None:
    """Seeds 6455 and 7207: peer 2 removed 5 and 1 behind a partition, died, and was removed by
    1.
    """
    world = sixteen(1, 2, 3, 4, 5)
    dead(world, 5)
    world.partition([1, 4], [2, 3])
    world.run(2.0)
    for victim in (5, 1):
        world.reclaim(2, victim)
    world.run(10.0)
    dead(world, 2)
    world.reclaim(1, 2)
    world.run(10.0)
    fill(world, 4, 9)

    world.heal()
    if returns:
        world.start_node(2)
    for number in (1, 3):
        fill(world, number, 16)

    comes_to_rest(world, *((1, 2, 3, 4) if returns else (1, 3, 4)))


def test_two_peers_that_remove_each_other_do_not_both_claim_the_space() -> None:
    world = sixteen(1, 2, 3)
    dead(world, 3)
    world.partition([1], [2])
    world.run(2.0)
    for number, victims in ((1, (3, 2)), (2, (1, 3))):
        for victim in victims:
            world.reclaim(number, victim)
    world.run(10.0)
    for number in (1, 2):
        fill(world, number, 16)

    comes_to_rest(world, 1, 2)


def test_quarantined_address_of_a_removed_peer_is_not_claimed() -> None:
    """Seed 316: in the meantime another peer had given the address to a pod."""
    world = cluster("10.0.0.0/28", 1, 2)
    old = world.allocate(2, "old")
    world.run(1.0)
    world.release(2, "old")
    world.run(1.0)
    dead(world, 2)
    removed(world, 1, 2)
    given = [world.allocate(1, f"a{number}") for number in range(14)]
    world.run(1.0)

    world.partition([1], [2])
    world.start_node(2)
    claim = world.claim(2, "new", f"{address_of(old)}/32")
    world.run(10.0)

    assert address_of(old) in [address_of(call) for call in given]
    assert not claim.is_answered


def test_a_grant_that_a_removed_peer_never_saw_does_not_reach_its_next_life() -> None:
    """Seed 669: the peer came back, but could not reach the peer that had taken its blocks."""
    world = sixteen(1, 2, 3, links=Links(delay_s=0.2))
    world.allocate(1, "a", subnet="10.0.0.8/30")
    assert world.settle(lambda: bool(grants_of(world, 2, 1)), 10.0)
    dead(world, 1)
    world.partition([1, 2], [3])
    world.reclaim(3, 1)
    world.run(10.0)

    world.start_node(1)
    for number in (1, 3):
        fill(world, number, 16)

    assert twins(world) == set()
    comes_to_rest(world, 1, 2, 3)


@pytest.mark.usefixtures("without_holdings")
def test_removals_wait_for_the_other_side_of_a_partition() -> None:
    """Peer 3 removed 4, which no other peer saw, and died. Peer 1 removed 3."""
    world = sixteen(1, 2, 3, 4)
    dead(world, 4)
    world.partition([3], [1, 2])
    world.run(3.0)
    alone = world.reclaim(3, 4)
    world.run(6.0)
    assert not alone.is_answered
    assert "to acknowledge the claim" in why(world, 3, alone)
    dead(world, 3)
    world.partition([1, 3], [2])
    world.run(3.0)
    world.reclaim(1, 3)
    world.reclaim(2, 4)
    world.run(10.0)
    fill(world, 2, 8)
    world.start_node(3)
    world.run(10.0)
    fill(world, 1, 12)

    comes_to_rest(world, 1, 2, 3)


def test_grant_seen_by_one_peer_survives_its_restart() -> None:
    """Seed 5946: the removed peer had got a block on the other side of a partition."""
    world = sixteen(1, 2, 3)
    world.partition([1, 2], [3])
    world.run(2.0)
    fill(world, 2, 7)
    dead(world, 2)
    world.reclaim(3, 2)
    world.run(5.0)

    world.coordination.cut(peer_name(1))
    world.heal()
    world.run(3.0)
    world.peers[1].crash()
    world.peers[1].start()
    world.run(3.0)
    world.coordination.join(peer_name(1))
    world.run(60.0)

    comes_to_rest(world, 1, 3)


def test_grants_of_a_dead_peer_are_not_lost() -> None:
    """The receiver was down, and sees the grant after the removal."""
    world = sixteen(1, 2, 3)
    given = world.allocate(3, "a", subnet="10.0.0.0/30")
    assert world.settle(lambda: bool(grants_of(world, 1, 3)), 5.0) or given.is_answered
    world.peers[3].crash()
    dead(world, 1)
    waiting = world.reclaim(2, 1)
    world.run(10.0)
    assert not waiting.is_answered

    world.peers[3].start()
    world.run(30.0)

    assert isinstance(waiting.outcome, Reclaimed)
    comes_to_rest(world, 2, 3)


def test_an_address_in_use_stays_with_its_pod_when_its_peer_begins_a_new_life() -> None:
    """The peer was removed by mistake, and its pods still run."""
    world = sixteen(1, 2)
    running = world.allocate(2, "a")
    world.run(1.0)
    world.partition([1], [2])
    world.run(2.0)
    call = world.reclaim(1, 2)
    world.run(10.0)

    world.heal()
    world.run(30.0)

    assert isinstance(call.outcome, Reclaimed)
    assert world.owners(1) == world.owners(2)
    assert world.owners(1)[f"{address_of(running)}/32"] == 2
    fill(world, 1, 16)
    assert isinstance(running.outcome, Allocated)
    comes_to_rest(world, 1, 2)


def test_contested_address_stays_unused_until_one_peer_has_released_it() -> None:
    """Seed 7000664: peer 3 had not released the address of a dead pod yet, and got the address.
    Peer 2 had given it to a pod that still ran.
    """
    world = sixteen(1, 2, 3)
    old = world.allocate(3, "old")
    world.run(1.0)
    dead(world, 3)
    removed(world, 2, 3)
    fill(world, 2, 16)
    assert isinstance(old.outcome, Allocated)
    world.start_node(3)
    world.run(10.0)
    world.partition([2])
    world.run(1.0)
    world.reclaim(1, 2)
    world.run(10.0)
    world.heal()
    world.run(10.0)

    world.release(3, "old")
    fill(world, 3, 16)

    assert twins(world) == set()
    comes_to_rest(world, 1, 2, 3)


def test_claimant_gives_no_address_of_its_own_pod_to_a_peer_that_has_not_released_it() -> None:
    """As before, but the peer with the running pod is the claimant itself."""
    world = sixteen(1, 2, 3)
    world.allocate(2, "old")
    world.run(1.0)
    dead(world, 2)
    removed(world, 1, 2)
    fill(world, 1, 16)
    world.start_node(2)
    world.run(10.0)
    world.partition([1])
    world.run(1.0)
    world.reclaim(3, 1)
    world.run(1.0)
    world.peers[3].crash()
    world.run(5.0)
    world.heal()
    world.run(1.0)
    world.peers[3].start()
    world.run(100.0)

    world.release(2, "old")
    fill(world, 2, 16)

    assert twins(world) == set()
    comes_to_rest(world, 1, 2, 3)
