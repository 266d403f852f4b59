"""Containers that start again under their old id, as `nerdctl start` does after a reboot.

Their addresses are still recorded on the node. In the meantime another peer may own them.
"""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import cluster, dead, fill, removed, sixteen, twins
from tests.sim_ipam.network import Links
from tests.sim_ipam.world import World, address_of
from weave_ipam.core.values.results import Allocated
from weave_model.errors import Conflict

pytestmark = pytest.mark.sim


def test_container_keeps_its_address_after_a_reboot() -> None:
    world = sixteen(1, 2)
    before = world.allocate(2, "a")
    world.run(1.0)
    dead(world, 2)

    world.start_node(2)
    after = world.allocate(2, "a")
    world.run(5.0)

    assert address_of(after) == address_of(before)


def test_container_of_a_removed_node_gets_no_address_of_another_pod() -> None:
    world = sixteen(1, 2)
    world.allocate(2, "a")
    world.run(1.0)
    dead(world, 2)
    removed(world, 1, 2)
    fill(world, 1, 16)

    world.start_node(2)
    refused = world.allocate(2, "a")
    world.run(10.0)
    assert isinstance(refused.outcome, Conflict)
    assert "is owned by other peer" in str(refused.outcome)

    # After an error the runtime removes the container's interface, and tries again.
    world.release(1, "p1-0")
    world.release(2, "a")
    again = world.allocate(2, "a")
    world.run(10.0)
    assert isinstance(again.outcome, Allocated)
    assert twins(world) == set()


def test_container_of_a_removed_node_waits_while_coordination_is_unreachable() -> None:
    """The node cannot know yet that it was removed."""
    world = sixteen(1, 2, 3)
    world.allocate(2, "a")
    world.run(1.0)
    dead(world, 2)
    removed(world, 1, 2)
    fill(world, 1, 16)
    world.partition([2])
    world.coordination.cut(world.peers[2].name)

    world.start_node(2)
    waiting = world.allocate(2, "a")
    world.run(30.0)

    assert not waiting.is_answered


def test_containers_on_a_copied_disk_do_not_start_with_addresses_of_the_original() -> None:
    world = World("10.0.0.0/24", links=Links(notice_s=1.5))
    cluster("10.0.0.0/24", 1, 2, world=world)
    world.run(5.0)
    world.allocate(1, "a")
    world.run(1.0)

    world.allocate(world.copy(1), "a")
    world.run(10.0)

    assert twins(world) == set()


def test_claim_of_an_old_address_is_refused_if_another_pod_has_it_now() -> None:
    """cni-shim claims the addresses of another IPAM plugin again when their container starts."""
    world = sixteen(1, 2)
    world.claim(2, "web", "10.0.0.10")
    dead(world, 2)
    removed(world, 1, 2)
    world.allocate(1, "other", address="10.0.0.10")
    world.start_node(2)

    call = world.claim(2, "web", "10.0.0.10")
    world.run(10.0)

    assert isinstance(call.outcome, Conflict)
