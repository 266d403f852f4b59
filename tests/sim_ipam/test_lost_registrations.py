"""Coordination has lost the registration of a peer that is not in its first life."""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import comes_to_rest, dead, fill, removed, seeds, sixteen, twins
from tests.sim_ipam.world import World, peer_name
from weave_model.ring import FIRST

pytestmark = pytest.mark.sim


def in_second_life(*numbers: int) -> World:
    """Peer 1 has lost its state once."""
    world = sixteen(*numbers)
    fill(world, 1, 1)
    world.peers[1].crash()
    world.peers[1].lose_state()
    world.peers[1].start()
    world.run(10.0)
    return world


def replace_without_records(world: World) -> None:
    """Peer 2 removes peer 1, which it has never met. Coordination has lost the number of its life,
    so the fence is too low."""
    dead(world, 1)
    world.coordination.lose_records()
    world.add(2, seeds(1))
    world.run(5.0)
    removed(world, 2, 1)
    fill(world, 2, 16)


@pytest.mark.parametrize("has_fence", [True, False])
def test_removal_ends_a_later_life_that_its_writer_did_not_know(*, has_fence: bool) -> None:
    world = in_second_life(1)
    replace_without_records(world)
    if not has_fence:
        world.coordination.lose_records()

    world.partition([1])
    world.start_node(1)
    fill(world, 1, 16, "again")
    world.run(60.0)

    assert twins(world) == set()
    comes_to_rest(world, 1, 2)


def test_second_removal_ends_a_life_whose_registration_was_restored() -> None:
    """docs/recovery.md demands this step. Without it, both peers give the same addresses."""
    world = in_second_life(1)
    backup = world.coordination.copy()
    replace_without_records(world)
    world.coordination.restore(backup)
    world.run(60.0)

    removed(world, 2, 1)
    world.start_node(1)
    fill(world, 1, 16, "again")

    assert twins(world) == set()
    comes_to_rest(world, 1, 2)


@pytest.mark.parametrize("has_registration", [True, False])
def test_peer_that_came_back_keeps_its_blocks_when_ipam_restarts(*, has_registration: bool) -> None:
    """Its pods run, so it was not off."""
    world = sixteen(1, 2)
    dead(world, 2)
    removed(world, 1, 2)
    world.start_node(2)
    fill(world, 2, 2)
    owners = world.owners(1)

    if not has_registration:
        del world.coordination.returns[peer_name(2)]
    world.peers[2].crash()
    world.peers[2].start()
    world.run(10.0)

    assert world.owners(1) == owners


def test_claim_waits_for_a_returned_peer_that_gossip_and_coordination_have_forgotten() -> None:
    """A late end of its first removal makes gossip drop the documents of its second life."""
    world = sixteen(1, 2)
    dead(world, 2)
    removed(world, 1, 2)
    world.start_node(2)
    fill(world, 2, 4)
    world.partition([2])
    world.run(2.0)

    world.mesh.remove_peer(world.peers[1].replica, peer_name(2))
    world.mesh.links_changed()
    for _ in range(600):
        world.coordination.returns.pop(peer_name(2), None)
        world.run(0.1)
    fill(world, 1, 16)

    assert twins(world) == set()
    comes_to_rest(world, 1, 2)


def test_returned_peer_registers_at_once_when_an_old_copy_lacks_its_return() -> None:
    world = sixteen(1, 2)
    dead(world, 2)
    removed(world, 1, 2)
    copy = world.coordination.copy()
    world.start_node(2)
    world.run(5.0)

    world.coordination.restore(copy)
    world.run()

    assert world.coordination.returns[peer_name(2)] == 1


@pytest.mark.parametrize(("others", "expected"), [(0, 20), (1000, 2)])
def test_peer_registers_at_once_each_time_unless_the_list_may_be_full(
    others: int, expected: int
) -> None:
    world = sixteen(1, 2)
    dead(world, 2)
    removed(world, 1, 2)
    world.start_node(2)
    world.run(30.0)
    world.coordination.returns.update({peer_name(10 + n): FIRST for n in range(others)})

    writes = 0
    for _ in range(20):
        writes += world.coordination.returns.pop(peer_name(2), None) is not None
        world.coordination.changed()
        world.run()

    assert writes == expected


def test_removal_ends_a_life_that_only_the_waiting_claim_has_read() -> None:
    world = sixteen(1, 2, 3)
    dead(world, 2)
    removed(world, 1, 2)
    world.partition([2])
    world.start_node(2)
    dead(world, 3)
    world.reclaim(1, 3)
    world.run(5.0)

    dead(world, 2)
    world.coordination.returns.pop(peer_name(2))
    world.coordination.changed()
    world.run()
    removed(world, 1, 2)

    assert set(world.owners(1).values()) == {1}
    comes_to_rest(world, 1)


def test_claim_remembers_a_return_that_coordination_has_lost() -> None:
    """The peer was removed by mistake. Its pods run, but its ipam cannot register again."""
    world = sixteen(1, 2)
    fill(world, 2, 4)
    world.partition([2])
    world.run(2.0)
    world.reclaim(1, 2)
    world.run(5.0)

    world.peers[2].crash()
    world.coordination.lose_records()
    world.run(60.0)
    world.add(3, seeds(1, 2))
    world.partition([2])
    world.run(5.0)
    dead(world, 3)
    world.reclaim(1, 3)
    fill(world, 1, 16)

    assert twins(world) == set()
    world.peers[2].start()
    comes_to_rest(world, 1, 2)


def test_peer_that_has_only_registered_does_not_hide_its_next_fence() -> None:
    world = sixteen(1, 3, 4)
    world.add(2, seeds(1, 3, 4))
    fill(world, 2, 1)
    dead(world, 2)
    removed(world, 1, 2)
    world.run(60.0)
    world.partition([2])
    world.run(2.0)
    world.start_node(2)
    world.run(3.0)
    dead(world, 2)
    removed(world, 1, 2)
    world.run(60.0)

    dead(world, 1)
    world.coordination.lose_records()
    world.run(60.0)

    removed(world, 3, 1)


@pytest.mark.parametrize("has_registration", [True, False])
def test_later_life_survives_a_reboot_only_with_its_registration(*, has_registration: bool) -> None:
    world = sixteen(1, 2)
    dead(world, 2)
    removed(world, 1, 2)
    world.start_node(2)
    fill(world, 2, 2)
    dead(world, 2)

    if not has_registration:
        world.coordination.lose_records()
    world.peers[2].notes.clear()
    world.start_node(2)
    world.run(10.0)

    assert world.coordination.returns[peer_name(2)] == (1 if has_registration else 2)
    assert not any("was removed" in text for text in world.peers[2].notes)
    comes_to_rest(world, 1, 2)


def test_only_peer_gets_its_space_again_after_a_reboot_without_records() -> None:
    world = in_second_life(1)
    dead(world, 1)
    world.coordination.lose_records()

    world.start_node(1)
    world.run(40.0)

    assert world.owners(1) == {"10.0.0.0/28": 1}
