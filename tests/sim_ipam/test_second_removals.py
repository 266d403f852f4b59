"""Peers that are removed again, come back, or die during a removal."""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import comes_to_rest, dead, fill, grants_of, removed, sixteen, twins
from tests.sim_ipam.network import Links
from tests.sim_ipam.peer import Speed
from tests.sim_ipam.replica import DocumentId, Replica, Stored
from tests.sim_ipam.world import peer_name
from weave_ipam.core.values.documents import TOPIC_RING
from weave_ipam.core.values.results import Reclaimed
from weave_model.errors import NotReady

pytestmark = pytest.mark.sim


def test_late_removal_takes_nothing_from_the_next_life() -> None:
    """Seed 6684: the removed peer was alive, and got new blocks before the old ones were taken."""
    world = sixteen(1, 2, 3)
    world.partition([2], [1, 3])
    world.run(2.0)
    world.reclaim(2, 3)
    world.run(1.0)
    fill(world, 3, 4)

    world.partition([1, 2], [3])
    for number in (1, 2):
        fill(world, number, 16)

    comes_to_rest(world, 1, 2, 3)


def test_second_removal_takes_nothing_from_the_first_claimant() -> None:
    """Seed 2856: only the second life saw the grant to the first one."""
    donor, first, second, victim = 1, 2, 3, 4
    world = sixteen(1, 2, 3, 4, links=Links(delay_s=0.2))
    world.partition([donor, first, victim], [second])
    world.run(2.0)
    world.allocate(victim, "a", subnet="10.0.0.0/30")
    assert world.settle(lambda: bool(grants_of(world, donor, victim)), 10.0)
    dead(world, victim)
    world.partition([first], [donor], [second])
    world.reclaim(first, victim)
    world.run(10.0)
    world.partition([first], [donor], [second, victim])
    world.start_node(victim)
    world.run(10.0)
    dead(world, victim)
    world.partition([first], [second, donor])
    world.run(3.0)
    world.reclaim(second, victim)
    world.run(10.0)
    for number in (first, second):
        fill(world, number, 16)

    assert twins(world) == set()
    comes_to_rest(world, donor, first, second)


@pytest.mark.parametrize("seed", range(3))
def test_restarted_claimant_does_not_claim_again(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Peer 4 took the space of 2 and died. Its document was lost, but not the removal of 2."""
    world = sixteen(1, 2, 3, 4, seed=seed)
    dead(world, 2)
    receive = world.mesh._receive

    def lossy(replica: Replica, document: DocumentId, stored: Stored) -> None:
        own = stored.value
        is_claim = getattr(own, "claim", None) is not None
        if document[:2] != (TOPIC_RING, peer_name(4)) or is_claim:
            receive(replica, document, stored)

    monkeypatch.setattr(world.mesh, "_receive", lossy)
    call = world.reclaim(4, 2)
    assert world.settle(lambda: call.is_answered)
    world.run()
    world.kill_node(4)
    monkeypatch.undo()
    for victim in (4, 2):
        world.reclaim(1, victim)
    world.run(1.0)
    world.peers[1].crash()
    world.peers[1].start()
    world.run(60.0)
    fill(world, 3, 12)
    world.partition([1, 4], [3])
    world.start_node(4)
    world.run(5.0)
    for number in (1, 4):
        fill(world, number, 16)

    comes_to_rest(world, 1, 3, 4)


def test_a_removal_that_failed_may_be_tried_again() -> None:
    """Coordination became unreachable just after it had stored the fence."""
    world = sixteen(1, 2, 3, speed=Speed(coordination_s=0.1))
    dead(world, 3)
    first = world.reclaim(2, 3)
    assert world.settle(lambda: peer_name(3) in world.coordination.fences, 5.0)
    world.coordination.cut(peer_name(2))
    world.run(2.0)
    again = world.reclaim(2, 3)
    world.run(2.0)
    assert not isinstance(first.outcome, Reclaimed)
    assert isinstance(again.outcome, NotReady) or not again.is_answered

    world.coordination.join(peer_name(2))
    removed(world, 2, 3)

    comes_to_rest(world, 1, 2)


@pytest.mark.usefixtures("without_holdings")
def test_peer_that_came_back_and_died_during_its_removal_can_be_removed_again() -> None:
    """Seed 3000374: the second request waited for the first one, and that one for the new life."""
    world = sixteen(1, 2, 3)
    dead(world, 2)
    world.partition([1], [2], [3])
    world.run(2.0)
    first = world.reclaim(1, 2)
    world.run(5.0)
    world.start_node(2)
    world.run(10.0)
    dead(world, 2)
    world.heal()
    world.run(5.0)
    assert not first.is_answered

    again = world.reclaim(1, 2)
    world.run(10.0)

    assert isinstance(first.outcome, Reclaimed)
    assert isinstance(again.outcome, Reclaimed)
    comes_to_rest(world, 1, 3)


def test_address_of_a_peer_that_died_twice_is_allocated_once() -> None:
    world = sixteen(1, 2, 3, 4)
    fill(world, 4, 4)
    dead(world, 4)
    world.partition([1], [2, 3, 4])
    world.run(3.0)
    world.reclaim(1, 4)
    world.run(10.0)
    fill(world, 1, 8)
    world.start_node(4)
    world.run(10.0)
    dead(world, 4)
    world.reclaim(2, 4)
    world.run(10.0)
    fill(world, 2, 16)

    assert twins(world) == set()
    comes_to_rest(world, 1, 2, 3)
