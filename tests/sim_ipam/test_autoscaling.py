"""Nodes come and go while one stays off, so the blocks of removed ones do not come back."""

import pytest

from tests.sim_ipam.clusters import cluster, dead, seeds, twins
from tests.sim_ipam.world import World
from tests.tiers import all_at_night
from weave_ipam.core.values.options import Observer
from weave_ipam.core.values.results import Allocated
from weave_model.prefix import Family, Prefix

pytestmark = pytest.mark.sim

DUAL = ("10.244.0.0/16", "fd00:244::/112")


def start_pods(world, number, count):
    """The node itself needs an address, too."""
    calls = [world.allocate(number, f"pod-{number}-{each}") for each in range(count + 1)]
    world.settle(lambda: all(call.is_answered for call in calls), 30.0)
    return all(isinstance(call.outcome, Allocated) for call in calls)


def replace_node(world, number, pods):
    world.add(number, Observer())
    has_addresses = start_pods(world, number, pods)
    dead(world, number)
    world.reclaim(1, number)
    world.run(1.0)
    world.discard(number)
    return has_addresses


def blocks_of(world, number, family=Family.IPV4):
    owners = world.owners(number, family)
    return [Prefix.parse(block).size for block, owner in owners.items() if owner == number]


def family_status(world):
    return world.peers[1].allocator.status().families[0]


@pytest.mark.parametrize("ranges", all_at_night([DUAL[:1], DUAL], each_push=(DUAL[:1],)))
def test_200_replacements_with_30_pods_get_addresses_while_one_node_is_off(ranges):
    world = cluster("", 1, 2, world=World(ranges))
    dead(world, 2)

    for number in range(3, 203):
        assert replace_node(world, number, 30), f"replacement {number - 2}"

    assert "waiting for" in family_status(world).troubles[0]
    assert len(blocks_of(world, 1)) <= 12
    assert not family_status(world).scarcity


@pytest.mark.parametrize(
    ("universe", "pods", "sizes"),
    [
        ("10.244.0.0/16", 1, [32]),
        ("10.244.0.0/16", 110, [32, 32, 64]),
        ("10.32.0.0/12", 110, [128]),
        ("fd00:32::/48", 250, [128, 128]),
        ("10.0.0.0/27", 1, [2, 2]),
    ],
)
def test_node_gets_what_it_needs_in_few_blocks(universe, pods, sizes):
    world = cluster(universe, 1)
    world.add(2, Observer())

    assert start_pods(world, 2, pods)

    found = blocks_of(world, 2, Prefix.parse(universe).family)
    assert sum(found) == sum(sizes)
    assert len(found) <= len(sizes)


def test_warning_names_the_absent_node_while_addresses_remain():
    world = cluster("10.0.0.0/24", 1, 2)
    dead(world, 2)
    number = 3
    while not family_status(world).scarcity:
        assert replace_node(world, number, 3)
        number += 1

    assert "running out of addresses" in family_status(world).scarcity
    assert "node-2" in family_status(world).scarcity
    assert replace_node(world, number, 3)


def test_nodes_grow_while_the_first_node_is_off():
    world = World(DUAL)
    world.add(1, seeds(1))
    for number in range(2, 8):
        world.add(number, Observer())
        assert start_pods(world, number, 1)
    world.run(3600.0)
    shares = [sum(blocks_of(world, number, Family.IPV6)) for number in range(1, 8)]

    dead(world, 1)
    world.add(8, Observer())

    assert start_pods(world, 8, 300)
    assert max(shares) <= 65536 * 3 // 8
    assert sorted(shares)[:2] == [32, 32]
    assert not twins(world)


def test_second_node_has_addresses_for_200_replacements_soon():
    world = cluster(DUAL[0], 1)
    world.add(2, Observer())
    assert start_pods(world, 2, 1)

    world.run(120.0)
    dead(world, 1)

    assert sum(blocks_of(world, 2)) > 200 * 32
    world.add(3, Observer())
    assert start_pods(world, 3, 30)
