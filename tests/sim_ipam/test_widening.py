"""Peers get a wider range one by one, and Services take a part of a range."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.sim_ipam.clusters import cluster, fill, seeds, twins
from tests.sim_ipam.world import World
from weave_ipam.core.values.options import Agreed, Consensus, FamilyOptions, Observer
from weave_model.errors import Conflict
from weave_model.prefix import Prefix

RANGES = [
    ("10.0.0.0/28", "10.0.0.0/26"),
    ("10.0.0.32/28", "10.0.0.0/26"),
    ("fd00::30/124", "fd00::/122"),
]
each_range = pytest.mark.parametrize(("old", "new"), RANGES)


def unstamped(documents):
    return [replace(document, stamp=0) for document in documents.values()]


def restart(world, number, text):
    peer, universe = world.peers[number], Prefix.parse(text)
    peer.crash()
    peer.options = replace(peer.options, families=(FamilyOptions(universe, universe),))
    peer.start()


def used(world):
    held = (each for peer in world.peers.values() for each in peer.containers.values())
    return sorted(address.address for each in held for address in each.addresses)


def usable(text):
    whole = Prefix.parse(text)
    return list(range(whole.address + 1, whole.end - 1))


@each_range
def test_added_space_is_used_only_when_all_peers_have_it(old, new):
    world = cluster(old, 1, 2, 3)
    fill(world, 3, 4)

    restart(world, 1, new)
    restart(world, 2, new)
    world.run(100.0)
    fill(world, 1, 20)
    assert used(world) == usable(old)

    restart(world, 3, new)
    world.run(10.0)
    fill(world, 2, 64)
    assert used(world) == usable(new)


@each_range
def test_widening_can_be_taken_back_before_the_last_peer(old, new):
    world = cluster(old, 1, 2)
    before = world.peers[1].state.documents
    restart(world, 1, new)
    world.run(60.0)

    restart(world, 1, old)
    world.run(5.0)

    assert unstamped(world.peers[1].state.documents) == unstamped(before)


@each_range
@pytest.mark.parametrize("is_alone", [False, True])
def test_late_seed_ends_with_its_share_of_the_first_range(old, new, is_alone):
    world = World(old)
    for number in (1, 2):
        world.add(number, seeds(1, 2, 3))
        fill(world, number, 2)
        restart(world, number, new)
    if is_alone:
        world.partition([3])

    world.add(3, seeds(1, 2, 3), new)
    world.run(5.0)
    world.heal()
    world.run(120.0)
    fill(world, 3, 64)

    assert used(world) == usable(new)


@each_range
def test_seed_with_a_narrower_range_takes_nothing_from_the_ring(old, new):
    world, family = World(new), Prefix.parse(new).family
    for number in (1, 2):
        world.add(number, seeds(1, 2, 3))
    world.run(5.0)
    before = world.owners(1, family)

    world.add(3, seeds(1, 2, 3), old)
    world.run(60.0)
    assert world.owners(1, family) == before

    restart(world, 3, new)
    world.run(60.0)
    assert world.owners(1, family) == world.owners(3, family) == before


@pytest.mark.sim
@each_range
def test_no_address_is_used_twice_in_a_rollout_with_faults(old, new, sim_seed):
    world = World(old, seed=sim_seed, quarantine_s=0.0)
    rng = world.rng
    world.links.delay_s, world.links.loss = rng.choice((0.0, 0.2)), rng.choice((0.0, 0.2))
    init = rng.choice((seeds(1, 2, 3), Agreed(), Consensus(3)))
    for number in (1, 2, 3):
        world.add(number, init)
    for number in (1, 2, 3):
        fill(world, number, 2)
    narrow = {1, 2, 3}

    for step in range(120):
        number, luck = rng.choice(list(world.peers)), rng.random()
        if luck < 0.08:
            restart(world, number, new)
            narrow.discard(number)
        elif luck < 0.12:
            world.partition([number])
        elif luck < 0.22:
            world.heal()
        elif luck < 0.24:
            world.add(len(world.peers) + 1, Observer() if init == Consensus(3) else init, new)
        elif luck < 0.26:
            world.peers[number].crash()
            world.peers[number].lose_state()
            world.peers[number].start()
        elif luck < 0.5 and world.peers[number].containers:
            world.release(number, next(iter(world.peers[number].containers)).container_id)
        else:
            world.allocate(number, f"pod-{step}")
        world.run(rng.choice((0.0, 0.1, 3.0)))
        assert not twins(world)
        assert not narrow or set(used(world)) <= set(usable(old))
    world.links.loss = 0.0
    world.heal()
    for number in narrow:
        restart(world, number, new)
    world.run(200.0)
    fill(world, 1, 64, "last")
    world.run(60.0)

    assert used(world) == usable(new)


@pytest.mark.parametrize("text", ["10.0.0.0/28", "fd00::/124"])
def test_only_running_pods_have_addresses_of_services(text):
    world = cluster(text, 1, 2)
    fill(world, 1, 1, "before")
    services = Prefix.parse(text).halves()[0]
    for peer in world.peers.values():
        peer.allocator.reserve((services,), peer.now)

    named = world.allocate(1, "named", address=str(Prefix.host(services.family, services.end - 1)))
    fill(world, 1, 16)

    assert isinstance(named.outcome, Conflict)
    assert used(world) == [usable(text)[0], *usable(text)[7:]]
    assert not world.peers[1].allocator.status().families[0].conflicting
