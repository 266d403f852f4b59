"""The last removals, partitions and returns of the seeds 882020 and 882991 at commit 8b884889.

There each seed gave an address twice. Several peers remove the same one, which then comes back.
These histories are shorter, and have fewer peers.
"""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import comes_to_rest, dead, fill, sixteen
from tests.sim_ipam.world import World

pytestmark = [pytest.mark.sim, pytest.mark.parametrize("seed", range(3))]


def remove(world: World, victim: int, *removers: int) -> None:
    for number in removers:
        world.reclaim(number, victim)
    world.run(5.0)


def lose_state(world: World, number: int) -> None:
    peer = world.peers[number]
    peer.crash()
    peer.lose_state()
    peer.start()
    world.run(2.0)


def test_a_peer_returns_while_the_other_side_removes_it_again(seed: int) -> None:
    """Seed 882020: peers 4 and 7 gave the same address."""
    world = sixteen(1, 2, 3, 4, 5, 6, 7, seed=seed)
    dead(world, 4, 6, 7)
    remove(world, 7, 5, 1)
    lose_state(world, 3)
    world.partition([1, 2, 3, 4], [5, 6, 7])
    remove(world, 6, 1, 5)
    dead(world, 3)
    world.heal()
    world.start_node(4)
    remove(world, 7, 1)
    world.start_node(6)
    lose_state(world, 2)
    world.partition([1, 2, 5, 7], [3, 4, 6])
    world.run(4.0)

    world.reclaim(4, 7)
    world.run(0.001)
    world.start_node(7)
    for number in (7, 4):
        fill(world, number, 16)

    comes_to_rest(world, 1, 2, 4, 5, 6, 7)


def test_both_sides_remove_a_peer_after_they_have_lost_their_state(seed: int) -> None:
    """Seed 882991: peers 5 and 7 gave the same address."""
    world = sixteen(1, 2, 4, 5, 7, 8, seed=seed)
    dead(world, 2, 1)
    remove(world, 1, 8)
    dead(world, 4)
    world.partition([2, 5, 8], [1, 4, 7])
    for number in (5, 7):
        lose_state(world, number)
    world.start_node(1)
    world.run(5.0)

    remove(world, 2, 5, 1)
    world.start_node(4)
    remove(world, 2, 7)
    world.start_node(2)
    dead(world, 4)
    for number in (7, 5):
        fill(world, number, 16)

    comes_to_rest(world, 1, 2, 5, 7, 8)
