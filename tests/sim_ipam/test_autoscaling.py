"""Nodes come and go while one stays off."""

import pytest

from tests.sim_ipam.clusters import cluster, dead, everybody_agrees, seeds, twins
from tests.sim_ipam.network import Links
from tests.sim_ipam.world import World, peer_name
from tests.tiers import all_at_night
from weave_ipam.core.values.options import Agreed, Observer
from weave_ipam.core.values.results import Allocated, Left, Reclaimed
from weave_model.prefix import Family, Prefix

pytestmark = pytest.mark.sim

DUAL = ("10.244.0.0/16", "fd00:244::/112")
SIZE = 1 << 16
PODS = 30


def start_pods(world, number, count, name="pod"):
    """The node itself needs an address, too."""
    calls = [world.allocate(number, f"{name}-{number}-{each}") for each in range(count + 1)]
    world.settle(lambda: all(call.is_answered for call in calls), 30.0)
    return all(isinstance(call.outcome, Allocated) for call in calls)


def grown(ranges, count, seed=0):
    """Nodes join one after the other, as in a new cluster on Kubernetes."""
    world = World(ranges, seed=seed, links=Links(delay_s=0.002, greets=True))
    world.mesh.has_nodes = True
    for number in range(1, count + 1):
        world.add(number, Agreed())
        assert start_pods(world, number, PODS)
        world.run(2.0)
    return world


def delete(world, number, by, ending):
    if ending != "killed":
        for key in list(world.peers[number].containers):
            world.release(number, key.container_id)
    if ending == "reset":
        leaving = world.leave(number)
        assert world.settle(lambda: isinstance(leaving.outcome, Left))
    dead(world, number)
    removal = world.reclaim(by, number)
    assert world.settle(lambda: isinstance(removal.outcome, Reclaimed), 10.0), removal.outcome
    world.run(1.0)
    world.discard(number)


def blocks_of(world, number, family=Family.IPV4, seen_by=None):
    owners = world.owners(seen_by or number, family)
    return [Prefix.parse(block).size for block, owner in owners.items() if owner == number]


def family_status(world, number=1):
    return world.peers[number].allocator.status().families[0]


@pytest.mark.parametrize("count", all_at_night([40, 1000], each_push=(40,)))
@pytest.mark.parametrize("ranges", [DUAL[:1], DUAL], ids=["ipv4", "dual"])
@pytest.mark.parametrize("ending", ["drained", "killed", "reset"])
@pytest.mark.parametrize(("order", "off"), [("oldest", 3), ("random", 1)])
def test_replacements_get_addresses_while_one_node_is_off(order, off, ending, ranges, count):
    world = grown(ranges, 4)
    its_share = sum(blocks_of(world, off))
    dead(world, off)
    running = [number for number in range(1, 5) if number != off]

    for number in range(5, 5 + count):
        world.add(number, Agreed())
        assert start_pods(world, number, PODS), f"replacement {number - 4}"
        old = running.pop(0 if order == "oldest" else world.rng.randrange(len(running)))
        running.append(number)
        delete(world, old, world.rng.choice(running), ending)

    for family in (each.family for each in world.universes):
        owners = world.owners(running[0], family)
        assert sum(Prefix.parse(block).size for block in owners) == SIZE
        assert len(owners) <= 32
    assert sum(blocks_of(world, off, seen_by=running[0])) == its_share <= SIZE // 2
    assert not family_status(world, running[0]).troubles

    world.start_node(off)
    assert start_pods(world, off, 110, "after")
    world.run(120.0)
    assert everybody_agrees(world, off, *running)
    assert not family_status(world, off).conflicting
    assert not family_status(world, off).troubles
    assert not twins(world)


def test_joining_node_writes_its_registration_and_one_record():
    world = grown(DUAL, 3)

    world.add(4, Agreed())
    assert start_pods(world, 4, 110)
    world.run(600.0)

    assert world.coordination.records[peer_name(4)] == 1


@pytest.mark.parametrize("at_once", [False, True], ids=["one by one", "at once"])
def test_each_node_gets_about_an_equal_share_in_one_block(at_once):
    world = grown(DUAL[:1], 1 if at_once else 24)
    late = range(len(world.peers) + 1, 25)
    for number in late:
        world.add(number, Agreed())
    world.run(2.0)
    for number in late:
        world.allocate(number, f"first-{number}")
    world.run(10.0)

    shares = [sum(blocks_of(world, number)) for number in world.peers]
    assert min(shares) >= SIZE // 24 // 4
    assert max(shares) <= SIZE // 3
    assert len(world.owners(1)) <= 36


def test_node_passes_on_most_of_a_large_takeover():
    world = grown(DUAL[:1], 16)
    dead(world, *range(1, 13))

    for number in range(1, 13):
        world.reclaim(16, number)
    world.run(10.0)

    shares = [sum(blocks_of(world, number)) for number in range(13, 17)]
    assert sum(shares) == SIZE
    assert max(shares) <= SIZE // 2
    assert not twins(world)


def test_node_whose_ipam_is_down_gets_nothing_of_a_takeover():
    world = grown(DUAL[:1], 16)
    before = sum(blocks_of(world, 15))
    world.peers[15].crash()
    dead(world, *range(1, 13))

    for number in range(1, 13):
        world.reclaim(16, number)
    world.run(30.0)

    assert sum(blocks_of(world, 15, seen_by=16)) == before
    assert sum(blocks_of(world, 16)) <= SIZE // 2


def test_nodes_that_leave_give_their_blocks_to_different_ones():
    world = grown(DUAL[:1], 16)

    for number in range(5, 17):
        delete(world, number, 1, "reset")

    assert max(sum(blocks_of(world, number)) for number in range(1, 5)) <= SIZE // 2


def test_nodes_grow_while_the_first_node_is_off():
    world = World(DUAL)
    world.add(1, seeds(1))
    world.add(2, Observer())
    assert start_pods(world, 2, 1)

    dead(world, 1)
    world.add(3, Observer())

    assert start_pods(world, 3, 300)
    assert not twins(world)


def test_warning_names_the_absent_node_while_addresses_remain():
    world = cluster("10.0.0.0/24", 1, 2)
    dead(world, 2)

    assert start_pods(world, 1, 100)

    assert "running out of addresses" in family_status(world).scarcity
    assert "128 are owned by unreachable peers" in family_status(world).scarcity
