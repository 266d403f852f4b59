"""The node's own overlay address is always one that the ring gives to this node."""

from __future__ import annotations

import pytest

from tests.sim_ipam.call import Call
from tests.sim_ipam.clusters import cluster, conflicts, seeds
from tests.sim_ipam.world import World, address_of, addresses_of
from weave_ipam.core.values.results import Allocated
from weave_model.attachment import NODE_CONTAINER_ID, AttachmentKey, Workload
from weave_model.prefix import Prefix

pytestmark = pytest.mark.sim

NODE = AttachmentKey("weave", NODE_CONTAINER_ID, "weave")


def own_address(world: World, number: int) -> Call:
    """Acts as the router: claims the node's address at the start, and whenever the ring gives it to
    another peer.
    """
    peer = world.peers[number]
    return peer.call(
        lambda a, r: a.allocate(r, NODE, Workload(), (), (), peer.now),
        lambda outcome: world.started(peer, NODE, outcome),
    )


def reinstalled(universe: str | list[str] = "10.0.0.0/28", **options: object) -> World:
    """Peer 2 is off while the others begin a new ring. It returns with the state of the old
    ring.
    """
    old = World(universe)
    old.add(2, seeds(2))
    own_address(old, 2)
    old.run(1.0)
    world = World(universe, **options)  # type: ignore[arg-type]
    world.add(1, seeds(1))
    own_address(world, 1)
    world.run(5.0)
    returned = world.add(2, seeds(1))
    returned.crash()
    returned.state, returned.containers = old.peers[2].state, dict(old.peers[2].containers)
    returned.start()
    return world


@pytest.mark.parametrize("universe", ["10.0.0.0/28", "fd00::/120", ["10.0.0.0/28", "fd00::/120"]])
def test_node_takes_another_address_when_a_new_ring_gives_its_own_to_another_peer(
    universe: str | list[str],
) -> None:
    world = reinstalled(universe)
    world.run(1.0)

    other, mine = own_address(world, 1), own_address(world, 2)
    world.run(20.0)

    assert not set(addresses_of(other)) & set(addresses_of(mine))
    assert not conflicts(world, 2)
    again = own_address(world, 2)
    world.run(1.0)
    assert addresses_of(again) == addresses_of(mine)


def test_node_keeps_its_address_over_a_restart_after_it_was_replaced() -> None:
    world = reinstalled()
    mine = own_address(world, 2)
    world.run(20.0)
    world.peers[2].crash()
    world.peers[2].start()

    again = own_address(world, 2)
    world.run(1.0)

    assert again.outcome == mine.outcome


def test_node_takes_another_address_when_the_owner_of_its_own_does_not_answer() -> None:
    world = reinstalled()
    world.add(3, seeds(1))
    world.allocate(3, "a")
    world.run(10.0)
    world.allocate(2, "b")
    world.run(10.0)
    world.kill_node(1)
    world.run(1.0)

    mine = own_address(world, 2)
    world.run(30.0)

    assert address_of(mine) != "10.0.0.1"
    assert not conflicts(world, 2)


def test_node_gets_its_address_back_when_the_new_owner_does_not_use_it() -> None:
    world = cluster("10.0.0.0/28", 1, 2)
    before = own_address(world, 2)
    world.run(5.0)
    world.partition([1], [2])
    world.run(5.0)
    world.reclaim(1, 2)
    world.run(5.0)
    world.heal()
    world.run(5.0)

    after = own_address(world, 2)
    world.run(20.0)

    assert address_of(after) == address_of(before)
    assert not conflicts(world, 2)


def test_node_keeps_its_address_while_there_is_no_other() -> None:
    world = reinstalled("10.0.0.0/30")
    world.allocate(1, "a")
    world.run(5.0)

    mine = own_address(world, 2)
    world.run(30.0)

    assert not isinstance(mine.outcome, Allocated)
    allocator = world.peers[2].allocator
    assert allocator is not None
    held = allocator.lookup(NODE)
    assert held is not None
    assert held.addresses == (Prefix.parse("10.0.0.1"),)


def test_node_takes_another_address_when_the_range_is_another() -> None:
    old = World("10.9.0.0/28")
    old.add(1, seeds(1))
    own_address(old, 1)
    old.run(1.0)
    world = World("10.0.0.0/28")
    peer = world.add(1, seeds(1))
    peer.crash()
    peer.state = old.peers[1].state
    peer.start()

    mine = own_address(world, 1)
    world.run(5.0)

    assert address_of(mine) == "10.0.0.1"


def test_both_peers_name_an_address_that_pods_of_both_use() -> None:
    old = World("10.0.0.0/28")
    old.add(2, seeds(2))
    old.allocate(2, "old")
    old.run(1.0)
    world = World("10.0.0.0/28")
    world.add(1, seeds(1))
    world.allocate(1, "new")
    world.run(5.0)
    returned = world.add(2, seeds(1))
    returned.crash()
    returned.state, returned.containers = old.peers[2].state, dict(old.peers[2].containers)
    returned.start()

    world.run(20.0)
    named = [conflicts(world, number) for number in (1, 2)]
    world.run(200.0)
    still = [conflicts(world, number) for number in (1, 2)]
    world.release(2, "old")
    world.run(100.0)

    assert named == still == [["10.0.0.1/32"], ["10.0.0.1/32"]]
    assert [conflicts(world, number) for number in (1, 2)] == [[], []]
