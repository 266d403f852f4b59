"""State loss, leaks, reuse: rows 11, 12 and 13, defect 24; growth, cost: defects 4 and 7, row 15.

Numbers are the rows of the list of field failures and of the defects found by reading.
"""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import cluster, seeds, twins, why
from tests.sim_ipam.network import Links
from tests.sim_ipam.world import World, address_of, pod
from weave_ipam.core.values.effects import Persist, RequestId
from weave_ipam.core.values.results import Allocated, Left
from weave_model.attachment import Workload
from weave_model.errors import NotReady
from weave_model.prefix import Family

pytestmark = pytest.mark.sim


def test_row_11_lost_state_duplicates_no_address() -> None:
    world = cluster("10.0.0.0/24", 1, 2)
    running = [world.allocate(1, f"old{number}") for number in range(20)]
    world.run(1.0)
    peer = world.peers[1]
    peer.crash()
    peer.lose_state()

    peer.start()
    fresh = [world.allocate(1, f"new{number}") for number in range(80)]
    world.run(5.0)

    old = {address_of(call) for call in running}
    assert not old & {address_of(call) for call in fresh}
    assert peer.allocator is not None
    assert {allocation.key for allocation in peer.allocator.allocations()} >= {
        pod(f"old{number}") for number in range(20)
    }


def test_row_11_crash_during_recovery_repeats_the_recovery() -> None:
    """Found by the simulation, seed 9: the new state had a name, but not the addresses of the
    pods.
    """
    world = cluster("10.0.0.0/24", 1)
    world.allocate(1, "old")
    world.run(1.0)
    peer = world.peers[1]
    peer.crash()
    peer.lose_state()
    world.speed.start_s = 1.0
    peer.start()
    world.run(0.1)
    peer.crash()

    peer.start()

    assert peer.allocator is not None
    assert peer.allocator.needs_adoption


def test_a_copy_of_a_disk_gives_no_address_before_it_is_noticed() -> None:
    world = World("10.0.0.0/24", links=Links(notice_s=1.5))
    cluster("10.0.0.0/24", 1, 2, world=world)
    world.run(5.0)
    world.allocate(1, "old")
    world.run(1.0)

    copy = world.copy(1)
    given = [world.allocate(number, f"a{number}") for number in (1, copy)]
    world.run(10.0)

    assert twins(world) == set()
    assert isinstance(given[0].outcome, Allocated)
    assert isinstance(given[1].outcome, NotReady)


def test_a_peer_that_starts_alone_waits_for_the_others_only_for_a_moment() -> None:
    world = cluster("10.0.0.0/24", 1, 2)
    world.kill_node(1)
    world.kill_node(2)
    world.run(1.0)

    world.start_node(1)
    given = world.allocate(1, "a")
    world.run(1.0)
    assert "contact with another peer" in why(world, 1, given)
    world.run(5.0)

    assert isinstance(given.outcome, Allocated)


def test_row_12_released_address_is_quarantined_and_rotation_continues() -> None:
    world = cluster("10.0.0.0/24", 1)
    given: list[str] = []
    for number in range(50):
        call = world.allocate(1, f"pod{number}")
        world.run(0.5)
        given.append(address_of(call))
        world.release(1, f"pod{number}")
        world.run(0.5)

    assert len(set(given)) == len(given)


def test_row_12_a_quarantine_survives_a_restart() -> None:
    world = cluster("10.0.0.0/30", 1)
    first = world.allocate(1, "a")
    second = world.allocate(1, "b")
    world.run(1.0)
    world.release(1, "a")
    world.run(10.0)

    world.peers[1].crash()
    world.peers[1].start()
    call = world.allocate(1, "c")
    world.run(45.0)
    assert not call.is_answered

    world.run(10.0)
    assert address_of(call) == address_of(first)
    assert address_of(second) != address_of(first)


def test_row_13_churn_leaks_nothing() -> None:
    world = World("10.0.0.0/24", quarantine_s=1.0)
    world.add(1, seeds(1))
    world.run(1.0)
    allocator = world.peers[1].allocator
    assert allocator is not None
    before = allocator.status().families[0].free

    for number in range(2000):
        world.allocate(1, f"pod{number}")
        world.release(1, f"pod{number}")
        world.run(0.01)
    world.run(2.0)

    after = allocator.status().families[0]
    assert (after.free, after.active, after.quarantined) == (before, 0, 0)


def test_defect_24_late_release_does_not_free_the_new_attachment() -> None:
    world = cluster("10.0.0.0/28", 1)
    first = world.allocate(1, "a")
    world.run(1.0)
    world.release(1, "a")
    second = world.allocate(1, "a")
    world.run(1.0)
    assert isinstance(first.outcome, Allocated)
    peer = world.peers[1]
    old = first.outcome.generation

    peer.call(lambda a, r: a.release(r, pod("a"), old, peer.now))
    world.run(1.0)

    assert peer.allocator is not None
    held = peer.allocator.lookup(pod("a"))
    assert held is not None
    assert str(held.addresses[0]) == f"{address_of(second)}/32"


def test_defect_4_the_ring_becomes_small_again() -> None:
    world = World("10.0.0.0/26")
    world.add(1, seeds(1))
    world.add(2, seeds(1))
    world.run(1.0)
    for number in range(1, 40, 3):
        world.claim(2, f"pod{number}", f"10.0.0.{number}/32")
        world.run(1.0)
    assert len(world.owners(1)) > 10

    left = world.leave(2)
    world.run(5.0)

    assert left.outcome == Left(13)
    assert world.owners(1) == {"10.0.0.0/26": 1}
    own = world.peers[1].state.documents[Family.IPV4]
    assert len(own.blocks) == 1
    assert not own.grants


def test_defect_7_an_allocation_is_one_write() -> None:
    world = cluster("10.0.0.0/24", 1)
    world.allocate(1, "first")
    world.run(1.0)
    peer = world.peers[1]
    assert peer.allocator is not None
    peer.allocator.allocate(RequestId(99), pod("next"), Workload(), (), (), peer.now)

    writes = [effect for effect in peer.allocator.take_effects() if isinstance(effect, Persist)]
    assert [len(write.records) for write in writes] == [1]


def test_unusable_addresses_are_not_passed_between_peers() -> None:
    """Found by the simulation: two peers gave the last address to each other forever."""
    world = cluster("10.0.0.0/28", 1, 2)
    for number in range(1, 3):
        for index in range(8):
            world.allocate(number, f"pod{number}-{index}")
    world.run(5.0)
    waiting = world.allocate(2, "late")
    views = world.peers[1].views
    world.run(60.0)

    assert waiting.is_answered
    assert world.peers[1].views == views
