"""Addresses that pods of two peers use, as far as these peers know.

A peer that comes back still has the records of its old pods, until the runtime releases them.
"""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import comes_to_rest, dead, fill, removed, sixteen, twins
from tests.sim_ipam.world import address_of

pytestmark = pytest.mark.sim


def test_claimant_keeps_an_address_that_it_got_during_its_claim() -> None:
    """Seed 10000052: peer 2 did not know yet that peer 1 owned the address, and claimed it. Then
    peer 1 granted it to peer 2, where a pod used it.
    """
    world = sixteen(1, 2, 3, 4)
    old = world.allocate(3, "old")
    world.run(1.0)
    contested = address_of(old)
    dead(world, 3)
    removed(world, 4, 3)
    world.partition([2])
    world.allocate(1, "a", address=f"{contested}/32")
    world.run(5.0)
    world.release(1, "a")
    dead(world, 4)
    world.reclaim(2, 4)
    world.run(1.0)
    world.heal()
    world.run(3.0)
    running = world.allocate(2, "new", address=f"{contested}/32")
    world.run(5.0)
    assert address_of(running) == contested
    world.start_node(3)
    world.run(10.0)

    world.release(3, "old")
    fill(world, 3, 16)

    assert twins(world) == set()
    comes_to_rest(world, 1, 2, 3)
