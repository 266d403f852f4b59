"""Peers that leave hand over what they have."""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import (
    cluster,
    comes_to_rest,
    dead,
    fill,
    removed,
    seeds,
    sixteen,
    twins,
    why,
)
from tests.sim_ipam.network import Links
from tests.sim_ipam.world import World, peer_name
from weave_ipam.core.values.results import Left, Reclaimed
from weave_model.errors import NotReady

pytestmark = pytest.mark.sim


def test_leaving_peer_waits_until_the_receiver_has_all_addresses() -> None:
    world = World("10.0.0.0/28", links=Links(delay_s=0.2))
    for number in (1, 2):
        world.add(number, seeds(1, 2))
    world.run(5.0)

    left = world.leave(2)
    world.run(0.1)
    assert not left.is_answered
    refused = world.allocate(2, "late")
    world.run(5.0)

    assert left.outcome == Left(8)
    assert isinstance(refused.outcome, NotReady)
    assert str(refused.outcome) == "this peer is leaving"
    assert world.owners(1) == {"10.0.0.0/28": 1}


@pytest.mark.parametrize("remedy", ["restart", "rmpeer"])
def test_leaving_peer_learns_that_its_receiver_died(remedy: str) -> None:
    world = World("10.0.0.0/28", links=Links(delay_s=0.2))
    for number in (1, 2, 3):
        world.add(number, seeds(1, 2, 3))
    world.run(5.0)

    left = world.leave(3)
    world.run(0.01)
    world.kill_node(2)
    world.run(20.0)

    assert isinstance(left.outcome, NotReady)
    assert str(left.outcome).startswith(f"{peer_name(2)}(node-2) got the addresses")

    if remedy == "restart":
        world.start_node(2)
    else:
        reclaimed = world.reclaim(1, 2)
        world.settle(lambda: reclaimed.is_answered)
        assert isinstance(reclaimed.outcome, Reclaimed)
    world.run(20.0)
    again = world.leave(3)
    world.run(20.0)
    assert isinstance(again.outcome, Left)
    assert set(world.owners(1).values()) == ({1, 2} if remedy == "restart" else {1})


def test_leaving_peer_requests_no_address_back() -> None:
    """Found by the simulation, seed 25: the leaving peer asked the receiver for the addresses in
    use, forever.
    """
    world = cluster("10.0.0.0/28", 1, 2)
    world.allocate(2, "pod")
    world.run(1.0)

    left = world.leave(2)
    world.run(30.0)

    assert left.outcome == Left(8)
    assert world.owners(1) == {"10.0.0.0/28": 1}


def test_the_last_peer_leaves_at_once() -> None:
    world = cluster("10.0.0.0/28", 1)

    left = world.leave(1)
    world.run(5.0)

    assert left.outcome == Left(0)


def test_leaving_is_refused_while_no_other_peer_is_reachable() -> None:
    world = cluster("10.0.0.0/28", 1, 2)
    world.partition([1], [2])
    world.run(1.0)
    before = world.owners(1)

    left = world.leave(1)
    world.run(5.0)

    assert isinstance(left.outcome, NotReady)
    assert world.owners(1) == before


def test_peers_that_leave_together_hand_all_addresses_to_the_others() -> None:
    """Found by the simulation: two leaving peers gave all their blocks to each other forever."""
    world = World("10.0.0.0/28", links=Links(delay_s=0.05))
    for number in (1, 2, 3):
        world.add(number, seeds(1, 2, 3))
    world.run(1.0)

    left = [world.leave(number) for number in (1, 2)]
    world.run(10.0)

    assert all(isinstance(call.outcome, Left) for call in left)
    # Rarely, a grant is on its way to a peer that has just left. Then peer 3 claims that block.
    assert world.settle(lambda: world.owners(3) == {"10.0.0.0/28": 3})


def test_last_peers_that_leave_together_do_not_exchange_addresses() -> None:
    world = World("10.0.0.0/28", links=Links(delay_s=0.05))
    for number in (1, 2):
        world.add(number, seeds(1, 2))
    world.run(1.0)

    left = [world.leave(number) for number in (1, 2)]
    world.run(60.0)

    for number, call in zip((1, 2), left, strict=True):
        peer = world.peers[number]
        assert peer.allocator is not None
        why = peer.allocator.why_pending(call.request)
        assert call.outcome is not None or "reachable peer that takes" in why
        for document in peer.state.documents.values():
            assert all(block.generation < 20 for block in document.blocks)
            assert all(grant.generation < 20 for grant in document.grants)


def test_any_peer_can_remove_one_that_has_left() -> None:
    """The peer that got the blocks has nothing to claim."""
    world = cluster("10.0.0.0/26", 1, 2, 3)
    left = world.leave(1)
    world.run(5.0)
    assert left.is_answered
    dead(world, 1)

    removed(world, 3, 1)

    assert set(world.owners(3).values()) == {2, 3}


def _owner_is_found(world: World) -> None:
    """Peer 1 has left, and peer 3 has its addresses. Peer 2 was off, and never had contact with
    peer 3. So only the fence of peer 1 tells it of peer 3.
    """
    dead(world, 1)
    fill(world, 3, 16)
    world.partition([2], [3])
    world.start_node(2)
    world.run(5.0)
    world.reclaim(2, 1)
    fill(world, 2, 16)

    assert twins(world) == set()
    comes_to_rest(world, 2, 3)


def test_peer_has_left_only_when_coordination_knows_the_new_owner() -> None:
    world = sixteen(1, 2)
    dead(world, 2)
    world.add(3, seeds(1, 2))
    world.run(5.0)
    world.coordination.cut(peer_name(1))
    left = world.leave(1)
    world.run(10.0)
    assert not left.is_answered
    assert "Coordination to record" in why(world, 1, left)

    world.coordination.join(peer_name(1))
    world.run(5.0)

    assert isinstance(left.outcome, Left)
    _owner_is_found(world)


def test_peer_that_leaves_writes_its_fence_again_after_a_race() -> None:
    """The peer had a fence, and Coordination has lost it since."""
    world = sixteen(1, 2)
    dead(world, 1)
    removed(world, 2, 1)
    world.start_node(1)
    fill(world, 1, 2)
    dead(world, 2)
    world.add(3, seeds(1, 2))
    world.run(5.0)
    world.coordination.lose_records()

    left = world.leave(1)
    world.run(10.0)

    assert isinstance(left.outcome, Left)
    _owner_is_found(world)


def test_peer_that_leaves_without_blocks_names_an_owner_too() -> None:
    """Peer 3 got all addresses of peer 2 before that peer left. Peer 1 was off."""
    world = sixteen(1, 2, 4)
    dead(world, 4)
    removed(world, 1, 4)
    dead(world, 1)
    world.add(3, seeds(1, 2, 4))
    fill(world, 3, 16)
    assert 2 not in world.owners(3).values()
    left = world.leave(2)
    world.run(5.0)
    assert isinstance(left.outcome, Left)
    dead(world, 2)

    world.partition([1], [3])
    world.start_node(1)
    world.run(5.0)
    world.reclaim(1, 2)
    fill(world, 1, 16)

    assert twins(world) == set()
    comes_to_rest(world, 1, 3)
