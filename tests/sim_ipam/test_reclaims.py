"""What went wrong with Weave Net's dead peers: rows 7 and 8, defect 25.

Numbers are the rows of the list of field failures and of the defects found by reading.
"""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import (
    cluster,
    conflicts,
    everybody_agrees,
    fill,
    seeds,
    twins,
    why,
)
from tests.sim_ipam.network import Links
from tests.sim_ipam.peer import Speed
from tests.sim_ipam.world import World, address_of, peer_name
from weave_ipam.core.values.results import Reclaimed
from weave_model.errors import Conflict, NotReady
from weave_model.prefix import Prefix

pytestmark = pytest.mark.sim


def size(prefix: str) -> int:
    return Prefix.parse(prefix).size


def test_row_7_space_of_a_dead_peer_is_reported_and_recovered() -> None:
    world = World("10.0.0.0/28")
    world.add(1, seeds(1))
    world.add(2, seeds(1))
    world.run(1.0)
    world.kill_node(1)
    world.run(1.0)
    unreachable = "all IP ranges owned by unreachable peers - use 'rmpeer' if they are dead"
    assert world.status(2) == unreachable

    removed = world.reclaim(2, 1)
    world.run(5.0)

    assert removed.outcome == Reclaimed(peer_name(1), 16)
    assert world.status(2) == "ready"
    assert world.owners(2) == {"10.0.0.0/28": 2}


def test_row_8_a_reachable_peer_is_not_removed() -> None:
    world = cluster("10.0.0.0/28", 1, 2)

    refused = world.reclaim(1, 2)
    world.run(5.0)

    assert isinstance(refused.outcome, Conflict)
    assert "is reachable" in str(refused.outcome)
    assert world.owners(1) == {"10.0.0.0/29": 1, "10.0.0.8/29": 2}


def test_row_8_last_grant_of_a_removed_peer_stays_valid() -> None:
    """The claimant waits for documents on their way before it takes the space."""
    world = World("10.0.0.0/28", links=Links(delay_s=0.5))
    for number in (1, 2, 3):
        world.add(number, seeds(1))
    world.run(5.0)
    given = world.allocate(2, "a")
    world.settle(lambda: given.is_answered)
    world.kill_node(1)
    world.reclaim(3, 1)
    world.run(10.0)

    assert everybody_agrees(world, 2, 3)
    assert not conflicts(world, 2)


def test_row_8_returned_peer_reads_its_fence_before_it_allocates() -> None:
    world = cluster("10.0.0.0/28", 1, 2)
    world.kill_node(1)
    world.run(1.0)
    world.reclaim(2, 1)
    world.run(5.0)
    taken = [world.allocate(2, f"b{number}") for number in range(12)]
    world.run(1.0)

    world.partition([1], [2])
    world.start_node(1)
    late = world.allocate(1, "late")
    world.run(10.0)
    assert not late.is_answered
    assert any("was removed by" in note for note in world.peers[1].notes)

    world.heal()
    world.settle(lambda: late.is_answered)
    assert address_of(late) not in [address_of(call) for call in taken]


def test_defect_25_two_peers_that_remove_the_same_peer_do_not_both_own_its_space() -> None:
    world = World("10.0.0.0/26")
    for number in (1, 2, 3):
        world.add(number, seeds(1, 2, 3))
    world.run(1.0)
    world.kill_node(3)
    world.run(5.0)
    world.partition([1], [2])
    world.run(5.0)

    calls = [world.reclaim(1, 3), world.reclaim(2, 3)]
    world.run(10.0)
    world.heal()
    world.run(10.0)

    outcomes = [call.outcome for call in calls]
    assert sum(one.addresses for one in outcomes if isinstance(one, Reclaimed)) == 16
    assert everybody_agrees(world, 1, 2)
    assert 3 not in world.owners(1).values()


def test_a_peer_that_died_while_it_removed_another_holds_the_space_until_it_is_removed() -> None:
    world = World("10.0.0.0/26", speed=Speed(coordination_s=0.1))
    for number in (1, 2, 3):
        world.add(number, seeds(1, 2, 3))
    world.run(2.0)
    world.kill_node(3)
    world.run(2.0)
    world.reclaim(2, 3)
    world.run(0.6)
    world.kill_node(2)
    world.run(5.0)

    held = world.reclaim(1, 3)
    world.run(5.0)
    assert why(world, 1, held).startswith(f"waiting for {peer_name(2)}(node-2)")

    first = world.reclaim(1, 2)
    world.run(5.0)
    assert isinstance(first.outcome, Reclaimed)
    assert isinstance(held.outcome, Reclaimed)
    assert set(world.owners(1).values()) == {1}


def test_nothing_is_taken_while_coordination_is_unreachable() -> None:
    world = cluster("10.0.0.0/28", 1, 2)
    world.kill_node(2)
    world.run(1.0)
    world.coordination.cut(peer_name(1))

    call = world.reclaim(1, 2)
    world.run(5.0)

    assert isinstance(call.outcome, NotReady)
    assert world.owners(1)["10.0.0.8/29"] == 2


@pytest.mark.usefixtures("without_holdings")
def test_claim_waits_for_a_returned_peer_that_is_unreachable() -> None:
    """Seed 467: the peer read that it had no fence just before the fence was written."""
    world = cluster("10.0.0.0/28", 1, 2)
    world.kill_node(2)
    world.run(5.0)
    world.partition([1], [2])
    world.start_node(2)
    world.run(1.0)

    taken = world.reclaim(1, 2)
    world.run(5.0)
    late = world.allocate(2, "late")
    fill(world, 1, 14)

    assert not taken.is_answered
    assert not late.is_answered
    assert 2 not in world.owners(2).values()

    world.heal()
    world.run(10.0)
    assert isinstance(taken.outcome, Reclaimed)
    assert len(world.peers[1].containers) + len(world.peers[2].containers) == 14
    assert twins(world) == set()


def test_peer_without_addresses_can_be_removed_twice() -> None:
    world = cluster("10.0.0.0/28", 1, 2)
    world.kill_node(2)
    world.run(1.0)
    first = world.reclaim(1, 2)
    world.run(5.0)

    again = world.reclaim(1, 2)
    world.run(5.0)

    assert first.outcome == Reclaimed(peer_name(2), 8)
    assert again.outcome == Reclaimed(peer_name(2), 0)


def test_row_8_returned_peer_does_not_allocate_its_old_addresses() -> None:
    """The peer came back behind a partition, with its old pods. Their addresses had a new owner by
    then.
    """
    world = cluster("10.0.0.0/28", 1, 2, world=World("10.0.0.0/28", quarantine_s=1.0))
    old = [world.allocate(2, f"old{number}") for number in range(3)]
    world.run(1.0)
    world.kill_node(2)
    world.run(1.0)
    world.reclaim(1, 2)
    world.run(5.0)
    later = [world.allocate(1, f"pod{number}") for number in range(14)]
    world.run(1.0)

    # The mesh is divided, but Coordination is reachable. The old pods end, and their addresses are
    # released.
    world.partition([1], [2])
    world.start_node(2)
    world.run(1.0)
    for number in range(3):
        world.release(2, f"old{number}")
    world.run(1.5)
    world.peers[2].crash()
    world.peers[2].start()
    world.run(10.0)
    again = [world.allocate(2, f"again{number}") for number in range(3)]
    world.run(10.0)

    assert {address_of(call) for call in old} < {address_of(call) for call in later}
    assert [call.outcome for call in again] == [None] * 3


def test_the_share_of_a_seed_that_was_removed_before_it_took_it_is_not_lost() -> None:
    """The claim of this space ended with a crash, and the seed may not take its share any more."""
    world = World("10.0.0.0/28")
    for number in (1, 2):
        world.add(number, seeds(1))
    world.kill_node(1)
    world.run(0.5)
    world.reclaim(2, 1)
    world.run(0.5)
    world.peers[2].crash()
    world.peers[2].start()
    world.run(1.0)

    world.start_node(1)
    world.run(60.0)

    assert sum(size(block) for block in world.owners(1)) == 16
    assert everybody_agrees(world, 1, 2)
    given = [world.allocate(number, "pod") for number in (1, 2)]
    world.run(10.0)
    assert len({address_of(call) for call in given}) == 2
