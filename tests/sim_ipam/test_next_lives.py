"""A removed peer comes back: it learns of its removal, and begins another life."""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import (
    cluster,
    comes_to_rest,
    dead,
    everybody_agrees,
    fill,
    removed,
    seeds,
    sixteen,
    twins,
    why,
)
from tests.sim_ipam.coordination import Coordination
from tests.sim_ipam.coordination_client import CoordinationClient
from tests.sim_ipam.network import Links
from tests.sim_ipam.peer import Disk
from tests.sim_ipam.seen_documents import SeenDocuments
from tests.sim_ipam.test_takeovers import document
from tests.sim_ipam.world import World, address_of, peer_name
from weave_ipam.core.steps.listening import SEARCH_S
from weave_ipam.core.values.records import State

pytestmark = pytest.mark.sim


# The own life is over


def test_a_removed_peer_asks_in_its_new_life() -> None:
    world = cluster("10.0.0.0/26", 1, 2, 3)
    running = world.allocate(1, "old")
    world.run(1.0)
    dead(world, 1)
    removed(world, 2, 1)

    world.start_node(1)
    waiting = world.allocate(1, "a")

    assert world.settle(lambda: waiting.is_answered, 5.0)
    assert document(world, 1).epoch == world.coordination.returns[peer_name(1)] == 1
    assert any("was removed by" in note for note in world.peers[1].notes)
    assert address_of(running) != address_of(waiting)


def test_peers_tell_a_removed_peer_when_coordination_lost_its_record() -> None:
    """Coordination was restored from an old copy."""
    world = cluster("10.0.0.0/26", 1, 2)
    dead(world, 2)
    removed(world, 1, 2)
    world.coordination.fences.clear()

    world.start_node(2)
    world.run(5.0)
    waiting = world.allocate(2, "a")

    assert world.settle(lambda: waiting.is_answered, 5.0)
    assert document(world, 2).epoch == 1
    assert everybody_agrees(world, 1, 2)


def test_removed_peer_learns_it_from_documents_when_it_asks_for_nothing() -> None:
    """Seed 2000188: Coordination had lost the fence, and only some peers knew the removal. The
    others believed the old document.
    """
    world = cluster("10.0.0.0/26", 1, 2, 3)
    dead(world, 2)
    removed(world, 1, 2)
    world.coordination.lose_records()

    world.start_node(2)
    world.run(10.0)

    assert document(world, 2).epoch == 1
    assert everybody_agrees(world, 1, 2, 3)


def test_the_second_life_can_be_removed_too() -> None:
    world = cluster("10.0.0.0/26", 1, 2)
    for life in (1, 2):
        dead(world, 2)
        removed(world, 1, 2)
        assert world.owners(1) == {"10.0.0.0/26": 1}
        world.start_node(2)
        world.allocate(2, f"a{life}")
        world.run(20.0)
        assert document(world, 2).epoch == life

    assert len(world.peers[2].containers) == 1
    assert everybody_agrees(world, 1, 2)


def test_peer_without_state_begins_a_life_after_the_one_in_its_document() -> None:
    world = cluster("10.0.0.0/26", 1, 2)
    dead(world, 2)
    removed(world, 1, 2)
    world.start_node(2)
    fill(world, 2, 4)
    peer = world.peers[2]
    peer.crash()
    peer.lose_state()
    world.coordination.fences.clear()
    peer.notes.clear()

    peer.start()
    fill(world, 2, 4, "q")

    assert document(world, 2).epoch == 2
    assert world.owners(1) == world.owners(2)
    assert not any("was removed" in note for note in peer.notes)
    assert len(peer.containers) == 8


def test_seed_that_does_not_know_its_fence_keeps_its_share() -> None:
    """Seed 20005: the first document of the new life had only the blocks that were granted to
    it.
    """
    world = World("10.0.0.0/28")
    world.coordination.cut(peer_name(1))
    for number in (1, 2):
        world.add(number, seeds(1, 2))
    world.run(2.0)

    left = world.leave(2)
    world.run(5.0)
    assert world.owners(1) == {"10.0.0.0/28": 1}
    assert "peers 02:00:00:00:00:01 to take over the addresses" in why(world, 2, left)

    world.coordination.join(peer_name(1))
    world.run(10.0)
    assert left.is_answered
    assert world.owners(1) == {"10.0.0.0/28": 1}


def test_peer_leaves_only_after_it_knows_whether_it_was_removed() -> None:
    world = World("10.0.0.0/28")
    world.coordination.cut(peer_name(2))
    for number in (1, 2):
        world.add(number, seeds(1, 2))
    world.run(2.0)

    left = world.leave(2)
    world.run(5.0)
    assert "whether this peer was removed" in why(world, 2, left)

    world.coordination.join(peer_name(2))
    world.run(10.0)
    assert left.is_answered
    assert world.owners(1) == {"10.0.0.0/28": 1}


# Other faults during a takeover


def alone_with_their_coordination(*numbers: int) -> World:
    """Hosts without Kubernetes: by default, each has a Coordination of its own."""
    world = cluster("10.0.0.0/28", *numbers)
    for number in numbers:
        world.peers[number].use(Coordination())
    return world


@pytest.mark.parametrize("second", [1, 3])
def test_peers_without_shared_coordination_tell_a_removed_peer(second: int) -> None:
    world = alone_with_their_coordination(1, 2, 3)
    for remover in (1, second):
        dead(world, 2)
        removed(world, remover, 2)
        assert 2 not in world.owners(remover).values()

        world.start_node(2)
        world.run(5.0)
        fill(world, 2, 2)
        world.run(60.0)

        assert len(world.peers[2].containers) == 2
        assert everybody_agrees(world, 1, 2, 3)
        assert 2 in world.owners(1).values()


def in_second_life(links: Links | None = None) -> World:
    """Two seeds. Peer 1 has recovered from a loss of its files."""
    world = sixteen(1, 2, links=links)
    fill(world, 1, 1)
    world.lose_files(1)
    world.start_services(1)
    world.run(20.0)
    return world


@pytest.mark.parametrize("is_watch_late", [False, True])
def test_seed_without_files_and_pods_sees_its_loss_in_its_registration(
    monkeypatch: pytest.MonkeyPatch, *, is_watch_late: bool
) -> None:
    """No address is in use after the reboot, and no peer that has its document is reachable."""
    world = in_second_life()
    call = world.allocate(2, "receiver", address="10.0.0.5")
    world.run(5.0)
    assert address_of(call) == "10.0.0.5"

    world.partition([1])
    world.lose_files(1)
    world.kill_node(1)
    with monkeypatch.context() as patch:
        if is_watch_late:
            patch.setattr(CoordinationClient, "see_changes", lambda self: None)
        world.start_node(1)
        fill(world, 1, 8, "q")

    assert twins(world) == set()
    world.run(SEARCH_S)
    comes_to_rest(world, 1, 2)


def test_copy_without_files_registers_no_later_life_before_it_meets_the_original() -> None:
    world = in_second_life(Links(notice_s=1.0))
    registered = dict(world.coordination.returns)
    replica = world.peers[1].replica.image()
    replica.lose_state()

    world.copy(1, Disk(State(), replica, SeenDocuments()), has_booted=True)
    world.run(20.0)

    assert world.coordination.returns == registered
