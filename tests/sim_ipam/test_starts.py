"""Peers that start, and do not know what happened in the meantime."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.sim_ipam.clusters import comes_to_rest, dead, fill, removed, seeds, sixteen, twins
from tests.sim_ipam.coordination import Coordination
from tests.sim_ipam.network import Links
from tests.sim_ipam.world import World, peer_name
from weave_ipam.core.values.options import Agreed, Consensus, FamilyOptions, InitMode, Observer
from weave_model.prefix import Prefix

pytestmark = pytest.mark.sim


@pytest.mark.parametrize("delay_s", [0.0, 0.2])
def test_repaired_host_learns_of_its_removal_before_it_allocates(delay_s: float) -> None:
    """Each host has a Coordination of its own, so the peer finds no fence."""
    world = sixteen(1, 2, 3, links=Links(delay_s=delay_s, notice_s=0.1))
    for number in (1, 2, 3):
        world.peers[number].use(Coordination())
    dead(world, 2)
    removed(world, 1, 2)
    fill(world, 1, 16)

    world.start_node(2)
    fill(world, 2, 6)

    assert twins(world) == set()


@pytest.mark.parametrize("init", [seeds(1), Agreed(), Consensus(1)])
def test_peer_without_files_waits_for_its_document(init: InitMode) -> None:
    """The peer had the whole range in the first ring, and has granted a part of it since."""
    world = World("10.0.0.0/28", quarantine_s=0.0, links=Links(delay_s=0.01, notice_s=0.1))
    world.add(1, init)
    fill(world, 1, 1)
    world.add(2, Observer() if isinstance(init, Consensus) else init)
    fill(world, 2, 8)

    world.lose_files(1)
    world.run(1.0)
    world.start_services(1)
    for pod in range(16):
        world.allocate(1, f"q{pod}")
    world.run(3.0)

    assert twins(world) == set()
    comes_to_rest(world, 1, 2)


def test_peer_without_files_that_was_alone_continues() -> None:
    world = World("10.0.0.0/28", quarantine_s=0.0)
    world.add(1, seeds(1))
    fill(world, 1, 4)

    world.lose_files(1)
    world.start_services(1)
    fill(world, 1, 16, "q")

    assert len(world.peers[1].containers) == 14
    assert twins(world) == set()


def test_peer_that_starts_with_a_wrong_range_keeps_its_addresses() -> None:
    """The others reject its document, so some of its blocks seem to have no owner."""
    world = sixteen(1, 2, 3)
    fill(world, 3, 9)
    peer = world.peers[3]
    right, wrong = peer.options, Prefix.parse("10.9.0.0/24")
    peer.crash()
    peer.options = replace(right, families=(FamilyOptions(wrong, wrong),))
    peer.start()
    world.run(100.0)
    for number in (1, 2):
        fill(world, number, 16)

    assert len(peer.containers) == 9
    assert twins(world) == set()


def test_peer_without_a_ring_waits_for_the_lost_one_if_it_misses_a_known_peer() -> None:
    """The first peer died before the ring existed. It starts just after a loss of the records."""
    world = World("10.0.0.0/28", quarantine_s=0.0)
    for number in (1, 2):
        world.add(number, Agreed())
    world.run(2.0)
    dead(world, 1)
    fill(world, 2, 4)
    world.partition([1])

    world.coordination.lose_records()
    world.start_node(1)
    world.coordination.cut(peer_name(2))
    for pod in range(14):
        world.allocate(1, f"new-{pod}")
    world.run(10.0)
    world.coordination.join(peer_name(2))
    world.run(60.0)

    assert twins(world) == set()
    comes_to_rest(world, 1, 2)
