"""Each row of the table in docs/adr/0018: fences, claims, acknowledgements, new lives."""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import (
    cluster,
    dead,
    everybody_agrees,
    fill,
    removed,
    seeds,
    twins,
    why,
)
from tests.sim_ipam.peer import Speed
from tests.sim_ipam.replica import Replica
from tests.sim_ipam.world import World, peer_name
from weave_ipam.core.values.documents import ClaimQuestion, Message
from weave_ipam.core.values.options import Observer
from weave_ipam.core.values.results import Left, Reclaimed
from weave_model.errors import Absent, Conflict
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_model.ring import RingDocument

pytestmark = pytest.mark.sim


def slow_cluster(universe: str, *numbers: int) -> World:
    """A cluster with a slow Coordination."""
    world = cluster(universe, *numbers, world=World(universe, speed=Speed(coordination_s=0.2)))
    world.run(2.0)
    return world


def document(world: World, number: int) -> RingDocument:
    return world.peers[number].state.documents[Family.IPV4]


def troubles(world: World, number: int) -> str:
    allocator = world.peers[number].allocator
    assert allocator is not None
    return " ".join(allocator.status().families[0].troubles)


# A dead peer is removed


def test_a_takeover_continues_without_its_caller() -> None:
    world = slow_cluster("10.0.0.0/28", 1, 2)
    dead(world, 2)

    call = world.reclaim(1, 2)
    assert why(world, 1, call) == f"waiting for the fence of {peer_name(2)}(node-2)"
    world.peers[1].give_up(call)
    world.run(5.0)

    assert not call.is_answered
    assert world.owners(1) == {"10.0.0.0/28": 1}


def test_two_callers_that_remove_one_peer_get_the_same_answer() -> None:
    world = slow_cluster("10.0.0.0/28", 1, 2)
    dead(world, 2)

    calls = [world.reclaim(1, 2), world.reclaim(1, 2)]
    world.run(5.0)

    assert [call.outcome for call in calls] == [Reclaimed(peer_name(2), 8)] * 2


def test_of_two_peers_that_write_the_fence_at_once_one_takes_the_space() -> None:
    """Both peers have read that there is no fence."""
    world = slow_cluster("10.0.0.0/26", 1, 2, 3)
    dead(world, 3)

    calls = [world.reclaim(1, 3), world.reclaim(2, 3)]
    world.run(10.0)

    assert {type(call.outcome) for call in calls} == {Reclaimed, Conflict}
    assert everybody_agrees(world, 1, 2)
    assert 3 not in world.owners(1).values()


def test_unknown_peer_cannot_be_removed() -> None:
    world = cluster("10.0.0.0/28", 1)

    call = world.reclaim(1, 9)
    world.run(1.0)

    assert isinstance(call.outcome, Absent)


# All living peers acknowledge a claim


@pytest.mark.usefixtures("without_holdings")
def test_unreachable_peer_delays_a_claim_until_it_returns() -> None:
    """The removed peer may have granted it a block last."""
    world = cluster("10.0.0.0/26", 1, 2, 3)
    dead(world, 3)
    world.partition([1], [2])
    world.run(2.0)

    call = world.reclaim(1, 3)
    world.run(60.0)
    text = f"{peer_name(2)}(node-2) to acknowledge the claim"
    assert why(world, 1, call).startswith(f"waiting for {text}")
    assert text in troubles(world, 1)
    assert 3 not in world.owners(1).values()

    world.heal()
    world.run(5.0)
    assert isinstance(call.outcome, Reclaimed)
    assert set(world.owners(1).values()) == {1, 2}
    assert troubles(world, 1) == ""


def test_peers_that_are_removed_together_do_not_wait_for_each_other() -> None:
    world = cluster("10.0.0.0/26", 1, 2, 3, 4)
    dead(world, 3, 4)

    removed(world, 1, 3, 4)

    assert set(world.owners(1).values()) == {1, 2}


@pytest.mark.usefixtures("without_holdings")
def test_a_peer_without_space_acknowledges_too() -> None:
    """The removed peer may have granted it its first block, and no other peer knows."""
    world = World("10.0.0.0/28")
    world.add(1, seeds(1))
    world.add(2, Observer())
    world.add(3, Observer())
    world.run(2.0)
    world.partition([1, 3], [2])
    world.run(2.0)
    fill(world, 3, 4)
    dead(world, 1)
    call = world.reclaim(2, 1)
    world.run(20.0)
    assert not call.is_answered

    world.heal()
    world.run(10.0)

    assert isinstance(call.outcome, Reclaimed)
    fill(world, 2, 14)
    assert twins(world) == set()
    assert set(world.owners(2).values()) == {2, 3}


def test_space_without_an_owner_is_claimed_although_no_peer_was_removed_here() -> None:
    """The peer that wrote the fence died before it claimed the space."""
    world = cluster("10.0.0.0/28", 1, 2, 3)
    dead(world, 3)
    call = world.reclaim(2, 3)
    assert world.settle(lambda: peer_name(3) in world.coordination.fences)
    world.run(0.1)
    assert not call.is_answered
    dead(world, 2)
    removed(world, 1, 2)

    world.run(60.0)

    assert world.owners(1) == {"10.0.0.0/28": 1}


@pytest.mark.parametrize("forgets", [False, True])
def test_share_of_a_removed_seed_stays_hidden_without_coordination(*, forgets: bool) -> None:
    """Seed 182: peer 3 knew only the first ring, in which peer 1 had a share. Coordination had lost
    its records, so the share got its old owner back when the later owner died.
    """
    world = cluster("10.0.0.0/28", 1, 2)
    dead(world, 1)
    removed(world, 2, 1)
    world.coordination.lose_records()
    world.add(3, seeds(1, 2))
    world.run(5.0)
    if forgets:
        for number in (2, 3):
            world.peers[number].crash()
            world.peers[number].lose_state()
            world.peers[number].start()
        world.run(5.0)

    dead(world, 2)
    removed(world, 3, 2)

    assert world.owners(3) == {"10.0.0.0/28": 3}


def test_claim_waits_for_a_running_peer_although_coordination_lost_its_return() -> None:
    """Seed 2054: an operator removed a peer that was only cut off from the mesh. Then nothing said
    any more that the peer was back.
    """
    world = cluster("10.0.0.0/28", 1, 2, 3)
    fill(world, 3, 3)
    world.partition([3])
    world.run(1.0)
    removal = world.reclaim(1, 3)
    world.run(0.5)

    world.coordination.lose_records()
    world.run(60.0)

    assert "02:00:00:00:00:03" in troubles(world, 1)
    world.heal()
    assert world.settle(lambda: removal.is_answered, 10.0)
    fill(world, 1, 14)
    assert twins(world) == set()


def test_peers_that_left_delay_no_claim_and_leave_no_record() -> None:
    world = World("10.0.0.0/24")
    world.add(1, seeds(1))
    world.run(1.0)
    for number in range(2, 10):
        world.add(number, seeds(1))
        world.run(1.0)
        world.allocate(number, f"a{number}")
        world.run(5.0)
        left = world.leave(number)
        world.run(5.0)
        assert isinstance(left.outcome, Left)
        dead(world, number)

    own = document(world, 1)
    assert world.owners(1) == {"10.0.0.0/24": 1}
    assert (own.grants, own.received, own.claim, own.ended) == ((), (), None, ())

    world.add(10, seeds(1))
    fill(world, 10, 4)
    dead(world, 10)
    removed(world, 1, 10)


@pytest.mark.usefixtures("without_holdings")
def test_peer_that_gets_no_question_delays_claims(monkeypatch: pytest.MonkeyPatch) -> None:
    world = cluster("10.0.0.0/26", 1, 2, 3)
    send = world.mesh.send

    def lossy(replica: Replica, to: PeerName, message: Message) -> None:
        if to != peer_name(2) or not isinstance(message, ClaimQuestion):
            send(replica, to, message)

    monkeypatch.setattr(world.mesh, "send", lossy)
    dead(world, 3)
    call = world.reclaim(1, 3)
    world.run(60.0)
    assert not call.is_answered
    assert f"{peer_name(2)}(node-2)" in troubles(world, 1)

    monkeypatch.undo()
    world.run(5.0)

    assert isinstance(call.outcome, Reclaimed)
