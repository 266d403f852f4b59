"""Two machines have one peer name. Each knows only its own pods, so none may change the ring."""

from __future__ import annotations

import math
from dataclasses import replace

import pytest

from tests.sim_ipam.clusters import comes_to_rest, dead, fill, sixteen, twins, why
from tests.sim_ipam.mesh import COLLISION_S
from tests.sim_ipam.network import Links
from tests.sim_ipam.world import COPY, World, address_of, peer_name
from weave_ipam.core.values.results import PeerInfo
from weave_model.errors import NotReady
from weave_model.ring import FIRST

pytestmark = pytest.mark.sim


def copy_replaces_original(world: World, *, lose_state: bool = False) -> int:
    """Starts a copy of peer 1. The two machines meet, and then only the copy reaches the others."""
    copy = world.copy(1)
    if lose_state:
        world.peers[copy].crash()
        world.peers[copy].lose_state()
        world.peers[copy].start()
    world.run(1.0)
    world.partition([1])
    world.run(1.0)
    return copy


def ends_well(world: World, copy: int, *up: int) -> None:
    world.discard(copy)
    world.run(COLLISION_S)
    comes_to_rest(world, *up)


def test_copy_without_state_does_not_end_the_life_of_the_original() -> None:
    """The copy has no pods, so its next life would claim the addresses of the original's pods."""
    world = sixteen(1, 2, 3)
    fill(world, 1, 2)

    copy = copy_replaces_original(world, lose_state=True)
    world.run(60.0)

    assert world.coordination.returns[peer_name(1)] == FIRST
    ends_well(world, copy, 1, 2, 3)


def test_copy_claims_no_space() -> None:
    """The original would not know these blocks, nor the grants from them."""
    world = sixteen(1, 2, 3)
    dead(world, 3)
    copy = copy_replaces_original(world)
    before = world.peers[copy].state.documents

    world.reclaim(2, 3)
    world.run(1.0)
    world.peers[2].crash()
    world.peers[2].start()
    world.run(50.0)

    assert world.peers[copy].state.documents == before
    ends_well(world, copy, 1, 2)


def test_reset_of_a_copy_gives_no_address_of_the_original_away() -> None:
    world = sixteen(1, 2, 3)
    fill(world, 1, 2)
    copy = copy_replaces_original(world)
    world.run(2.0)

    left = world.leave(copy)
    fill(world, 2, 16)

    assert twins(world) == set()
    assert isinstance(left.outcome, NotReady)
    assert "another machine" in str(left.outcome)
    ends_well(world, copy, 1, 2, 3)


@pytest.mark.usefixtures("without_holdings")
def test_claim_needs_new_acknowledgements_after_a_copy_replaced_its_document() -> None:
    """A peer keeps its promise only while it has the document with the claim."""
    world = sixteen(1, 2, 3)
    dead(world, 3)
    disk = world.peers[1].disk()
    world.reclaim(1, 3)
    world.run(1.5)
    copy = world.copy(1, disk)
    world.run(0.1)
    world.partition([1])
    world.run(5.0)

    world.discard(copy)
    world.run(2 * COLLISION_S)

    assert not any("taken over" in note for note in world.peers[1].notes)
    comes_to_rest(world, 1, 2)


def copy_of_busy_node() -> tuple[World, int]:
    """The original has started pods since its disk was copied. Both know of the collision."""
    world = sixteen(1, 2, 3)
    disk = world.peers[1].disk()
    fill(world, 1, 4)
    copy = world.copy(1, disk)
    world.run(10.0)
    return world, copy


def test_copy_allocates_nothing_before_it_has_the_list_of_peers() -> None:
    """The list has its own stream, and only the list shows the collision."""
    world, copy = copy_of_busy_node()
    world.speed.peers_s = 10.0

    world.peers[copy].crash()
    world.peers[copy].start()
    fill(world, copy, 4, "q")

    assert twins(world) == set()


def test_copy_allocates_nothing_until_its_restarted_gossip_finds_the_collision_again() -> None:
    world, copy = copy_of_busy_node()
    peer = world.peers[copy]
    peers = world.mesh.peers_of(peer.replica)

    peer.peers_changed([replace(each, collision="") for each in peers])
    world.allocate(copy, "new")
    world.run(1.0)
    peer.peers_changed(peers)
    world.run(10.0)

    assert twins(world) == set()


def test_copy_listens_for_the_whole_time_if_its_gossip_starts_late() -> None:
    world = sixteen(1, 2, 3)
    disk = world.peers[1].disk()
    fill(world, 1, 4)
    world.speed.peers_s = 20.0
    world.partition([1 + COPY])
    copy = world.copy(1, disk)
    allocator = world.peers[copy].allocator
    assert allocator is not None
    world.allocate(copy, "new")

    world.settle(lambda: bool(allocator._peers.names))
    world.run(1.0)
    world.heal()
    world.run(10.0)

    assert twins(world) == set()


def test_copy_of_a_lone_peer_waits_for_the_original() -> None:
    """The disk knows no other peer, but the original may have met one since."""
    world = sixteen(1, links=Links(notice_s=1.0))
    fill(world, 1, 1)
    copy = world.copy(1, has_booted=True)

    for pod in range(15):
        world.allocate(1, f"original{pod}")
    call = world.allocate(copy, "copy")
    world.run(5.0)

    assert twins(world) == set()
    assert isinstance(call.outcome, NotReady)


def test_reset_of_a_copy_that_has_just_started_is_refused() -> None:
    world = sixteen(1, 2, 3, links=Links(notice_s=1.0))
    fill(world, 1, 2)
    copy = world.copy(1)

    left = world.leave(copy)
    world.run(5.0)
    world.partition([1])
    world.run(2 * COLLISION_S)
    fill(world, 2, 16)

    assert twins(world) == set()
    assert isinstance(left.outcome, NotReady)


def test_original_finds_the_allocations_that_a_copy_deleted_from_a_shared_store() -> None:
    """In Redis both machines have the same records, and the copy releases all old allocations."""
    world = sixteen(1, 2, 3)
    fill(world, 1, 4)
    peer, owners = world.peers[1], world.owners(1)

    peer.crash()
    peer.state = replace(peer.state, allocations={})
    peer.options = replace(peer.options, may_lack_allocations=True)
    peer.start()
    world.run(5.0)

    assert world.owners(1) == owners
    fill(world, 1, 4, "q")
    assert twins(world) == set()


def test_removal_does_not_call_a_reachable_peer_dead() -> None:
    world = sixteen(1, 2, 3)
    dead(world, 3)
    world.copy(1)
    world.run(2.0)

    call = world.reclaim(2, 3)
    world.run(10.0)

    assert "node-1" in why(world, 2, call)
    assert "weave status" in why(world, 2, call)


def test_node_that_goes_back_to_a_snapshot_ends_its_life() -> None:
    """It would repeat the numbers of grants, and the receiver would take those for old ones."""
    world = sixteen(1, 2, links=Links(greets=True))
    disk = world.peers[1].disk()
    for host in (2, 4):
        world.allocate(2, f"before{host}", address=f"10.0.0.{host}")
        world.run(3.0)
    dead(world, 1)

    world.peers[1].state = disk.state
    world.start_node(1)
    world.run(10.0)
    call = world.allocate(2, "after", address="10.0.0.6")
    world.run(5.0)

    assert address_of(call) == "10.0.0.6"
    assert world.coordination.returns[peer_name(1)] > FIRST
    comes_to_rest(world, 1, 2)


def test_leaving_peer_has_no_deadline_in_the_past_during_a_collision() -> None:
    """The shell would call the core again and again."""
    world = sixteen(1, 2)
    peer = world.peers[1]
    assert peer.allocator is not None
    world.peers[2].crash()
    world.leave(1)
    dead(world, 2)

    peer.peers_changed([PeerInfo(peer_name(1), collision="twin"), PeerInfo(peer_name(2))])
    peer.allocator.tick(peer.now + 60.0)

    assert (peer.allocator.next_deadline() or math.inf) > peer.now + 60.0
