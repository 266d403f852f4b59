"""A full range. Peers know of it before a request fails, and notice when an address is free."""

from __future__ import annotations

import pytest

from tests.sim_ipam.network import Links
from tests.sim_ipam.world import World, peer_name
from weave_ipam.core.pool.block_requests import ANSWER_S
from weave_ipam.core.values.options import Seeded
from weave_ipam.core.values.results import Allocated, FamilyStatus
from weave_model.ring import Genesis

pytestmark = pytest.mark.sim

# A peer publishes its free addresses at most every 5 s.
ADVICE_SPREADS_S = 12.0


def family(world: World, number: int) -> FamilyStatus:
    allocator = world.peers[number].allocator
    assert allocator is not None
    (status,) = allocator.status().families
    return status


def cluster(universe: str, *numbers: int, quarantine_s: float = 60.0) -> World:
    world = World(universe, quarantine_s=quarantine_s)
    for number in numbers:
        world.add(number, Seeded(Genesis(tuple(peer_name(n) for n in numbers))))
    world.run(ADVICE_SPREADS_S)
    return world


def fill(world: World, number: int, count: int) -> None:
    for index in range(count):
        world.allocate(number, f"pod-{number}-{index}")
    world.run(ADVICE_SPREADS_S)


def test_range_is_full_only_after_the_last_allocation() -> None:
    world = cluster("10.0.0.0/28", 1, 2)
    assert [family(world, number).exhausted for number in (1, 2)] == ["", ""]

    fill(world, 1, 13)
    assert [family(world, number).exhausted for number in (1, 2)] == ["", ""]

    fill(world, 2, 1)

    for number in (1, 2):
        assert family(world, number).exhausted == "no free address is left in 10.0.0.0/28"


def test_all_peers_learn_at_once_that_the_range_is_full() -> None:
    world = cluster("10.0.0.0/27", 1, 2, 3)
    for number in (1, 2, 3):
        world.allocate(number, f"own-{number}")
    for index in range(27):
        world.allocate(1, f"pod-{index}")
    world.run(2.0)

    found = [family(world, number).exhausted for number in (1, 2, 3)]

    assert found == ["no free address is left in 10.0.0.0/27"] * 3


def test_released_address_of_another_peer_ends_a_full_range() -> None:
    world = cluster("10.0.0.0/29", 1, 2, quarantine_s=10.0)
    fill(world, 1, 6)
    assert family(world, 2).exhausted

    world.release(1, "pod-1-0")
    world.run(1.0)
    resting = family(world, 1).exhausted
    world.run(10.0 + ADVICE_SPREADS_S)

    assert resting.endswith("released addresses are quarantined for 10 s (option --quarantine)")
    assert [family(world, number).exhausted for number in (1, 2)] == ["", ""]


def test_status_counts_addresses_of_unreachable_peers() -> None:
    world = cluster("10.0.0.0/28", 1, 2)
    world.partition([1], [2])
    fill(world, 1, 7)

    assert family(world, 1).exhausted == (
        "no free address is left in 10.0.0.0/28:"
        " 8 are owned by unreachable peers - use 'rmpeer' if they are dead"
    )
    world.heal()
    world.run(ADVICE_SPREADS_S)
    assert family(world, 1).exhausted == ""


def test_restarted_peer_without_free_addresses_withdraws_its_advice() -> None:
    world = cluster("10.0.0.0/29", 1, 2)
    # The peer last reported that all but one were free. It stops before it can correct that.
    fill(world, 1, 5)
    world.allocate(1, "last")
    world.run(0.1)
    world.peers[1].crash()
    world.peers[1].start()
    world.run(ADVICE_SPREADS_S)

    assert family(world, 2).exhausted == "no free address is left in 10.0.0.0/29"


@pytest.mark.parametrize("seed", range(10))
def test_repeated_request_does_not_wait_for_a_timeout(seed: int) -> None:
    links = Links(delay_s=0.2)
    world = World("10.0.0.0/28", seed=seed, links=links)
    for number in (1, 2, 3):
        world.add(number, Seeded(Genesis(tuple(peer_name(n) for n in (1, 2, 3)))))
    world.run(ADVICE_SPREADS_S)

    for index in range(14):
        call = world.allocate(1, f"pod-{index}")
        # There are two peers to ask. The list needs this time to reach them.
        assert world.settle(lambda call=call: call.is_answered, ANSWER_S - 0.1)  # type: ignore[misc]
        assert isinstance(call.outcome, Allocated)


def test_allocation_waits_for_a_quarantined_address_of_another_peer() -> None:
    world = cluster("10.0.0.0/29", 1, 2, quarantine_s=30.0)
    world.allocate(1, "a", address="10.0.0.2")
    world.run(1.0)
    world.release(1, "a")

    call = world.allocate(2, "b", address="10.0.0.2")
    world.run(5.0)

    assert not call.is_answered
    world.run(40.0)
    assert isinstance(call.outcome, Allocated)
