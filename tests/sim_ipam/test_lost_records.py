"""Coordination loses its records, or is restored from an old copy. The peers write them again."""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import comes_to_rest, dead, fill, removed, seeds, sixteen, twins
from tests.sim_ipam.coordination_client import CoordinationClient
from tests.sim_ipam.peer import Speed
from tests.sim_ipam.world import World, peer_name
from weave_ipam.core.values.documents import Fence
from weave_ipam.core.values.options import Agreed
from weave_model.prefix import Family
from weave_model.ring import FIRST, Epoch

pytestmark = pytest.mark.sim


def test_removed_peer_that_reaches_no_other_finds_its_lost_fence_again() -> None:
    world = sixteen(1, 2, 3)
    dead(world, 2)
    removed(world, 1, 2)
    fill(world, 1, 16)

    world.coordination.lose_records()
    world.run(60.0)
    world.partition([2])
    world.start_node(2)
    fill(world, 2, 16)

    assert twins(world) == set()
    comes_to_rest(world, 1, 2, 3)


def test_old_copy_of_coordination_does_not_revive_an_ended_life() -> None:
    """The copy says that the peer is back after its first removal. It was removed again later."""
    world = sixteen(1, 2, 3)
    dead(world, 2)
    removed(world, 1, 2)
    world.start_node(2)
    fill(world, 2, 4)
    fences, returns = dict(world.coordination.fences), dict(world.coordination.returns)
    dead(world, 2)
    removed(world, 1, 2)
    fill(world, 1, 16)

    world.coordination.fences, world.coordination.returns = fences, returns
    world.run(60.0)
    world.partition([2])
    world.start_node(2)
    fill(world, 2, 16)

    assert twins(world) == set()
    comes_to_rest(world, 1, 2, 3)


def test_peer_that_was_off_finds_the_owner_of_the_space_of_a_peer_that_left() -> None:
    world = sixteen(1, 2)
    dead(world, 2)
    world.add(3, seeds(1, 2))
    world.run(5.0)
    left = world.leave(1)
    world.run(10.0)
    assert left.is_answered
    dead(world, 1)
    fill(world, 3, 16)

    world.coordination.lose_records()
    world.run(60.0)
    world.partition([2], [3])
    world.start_node(2)
    world.run(5.0)
    world.reclaim(2, 1)
    fill(world, 2, 16)

    assert twins(world) == set()
    comes_to_rest(world, 2, 3)


def test_many_lost_fences_are_written_at_once() -> None:
    world = World("10.0.0.0/24")
    world.add(1, seeds(1))
    for number in range(2, 12):
        world.add(number, seeds(1))
        world.allocate(number, "a")
        world.run(5.0)
        dead(world, number)
        removed(world, 1, number)
    fenced = set(world.coordination.fences)
    assert fenced == {peer_name(number) for number in range(2, 12)}

    world.coordination.lose_records()
    world.run(20.0)

    assert set(world.coordination.fences) == fenced


def test_claim_waits_for_a_returned_peer_whose_lost_fence_was_just_written_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Peer 3 is back, and only peer 2, which died, knew its blocks. Coordination has lost both
    records of peer 3. Peer 4 writes the fence again while peer 1 claims space.
    """
    world = sixteen(1, 2, 3, 4, speed=Speed(coordination_s=0.1))
    dead(world, 3)
    removed(world, 1, 3)
    world.run(60.0)
    world.partition([1, 4], [2, 3])
    world.start_node(3)
    world.run(5.0)
    fill(world, 3, 2)
    dead(world, 2)
    world.partition([1, 4], [3])
    world.run(2.0)
    read = CoordinationClient._recorded

    def read_too_early(self: CoordinationClient, *answer) -> None:
        if peer_name(3) not in world.coordination.fences:
            world.coordination.swap(Fence(peer_name(3), Epoch(1), peer_name(4)), FIRST)
        read(self, *answer)

    monkeypatch.setattr(CoordinationClient, "_recorded", read_too_early)
    world.coordination.lose_records()
    world.reclaim(1, 2)
    fill(world, 3, 16, "q")
    fill(world, 1, 16)
    fill(world, 4, 16)

    assert twins(world) == set()
    comes_to_rest(world, 1, 3, 4)


def returned_without_state() -> World:
    """Peer 2 is in its second life, and reaches no other peer. It has just lost its state, and
    Coordination its records."""
    world = sixteen(1, 2, speed=Speed(start_s=0.3))
    dead(world, 2)
    removed(world, 1, 2)
    world.start_node(2)
    fill(world, 2, 2)
    world.partition([2])
    world.peers[2].crash()
    world.peers[2].lose_state()
    world.coordination.lose_records()
    world.peers[2].start()
    world.run(2.0)
    return world


def test_peer_registers_the_life_of_its_restored_document() -> None:
    """Otherwise a claim would not wait for it, and take the addresses of its pods."""
    world = returned_without_state()

    assert world.coordination.returns[peer_name(2)] == 1


def test_peer_that_forgot_its_removal_registers_again_when_its_fence_comes_back() -> None:
    world = returned_without_state()

    world.coordination.lose_records()
    world.coordination.swap(Fence(peer_name(2), Epoch(1), peer_name(1)), FIRST)
    world.run(0.1)

    assert world.coordination.returns.get(peer_name(2)) == 1


def test_removal_does_not_take_an_older_fence_for_its_own() -> None:
    """Peer 1 writes a lost fence again while it removes the next life of the same peer."""
    world = sixteen(1, 2, 3, speed=Speed(coordination_s=0.1))
    dead(world, 2)
    removed(world, 1, 2)
    world.start_node(2)
    fill(world, 2, 2)
    dead(world, 2)
    world.coordination.lose_records()
    older = Fence(peer_name(2), Epoch(1), peer_name(1))
    peer = world.peers[1]
    assert peer.allocator is not None

    call = world.reclaim(1, 2)
    world.coordination.swap(older, FIRST)
    peer.allocator.coordination.fence_written(older, peer.now)
    world.run(10.0)

    assert call.is_answered
    assert world.coordination.fences[peer_name(2)].epoch == 2


def test_older_fences_come_back_after_a_new_peer_has_written_the_newest_one() -> None:
    """A peer that joined late knows only the last removal, so it writes only that fence again."""
    world = sixteen(1, 2, 3)
    for victim in (2, 3):
        dead(world, victim)
        removed(world, 1, victim)

    world.coordination.lose_records()
    world.coordination.swap(Fence(peer_name(3), Epoch(1), peer_name(4)), FIRST)
    world.run(20.0)

    assert world.coordination.has_fence(peer_name(2))


def test_peer_without_ring_documents_writes_the_first_ring_again_at_once() -> None:
    """The only seed is dead, so a new peer can learn of the ring only from Coordination."""
    world = World("10.0.0.0/28")
    world.add(1, Agreed())
    fill(world, 1, 2)
    dead(world, 1)
    world.add(2, Agreed())
    world.prime(2)
    world.run(1.5)

    world.coordination.lose_records()
    world.add(3, Agreed())
    fill(world, 3, 4)

    assert world.coordination.geneses[Family.IPV4].seeds == (peer_name(1),)
