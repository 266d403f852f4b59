"""A voter loses its files, and with them its vote for the first ring."""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import comes_to_rest, dead, fill, seeds, twins
from tests.sim_ipam.world import World
from weave_ipam.core.values.options import Consensus, Observer

pytestmark = pytest.mark.sim


def elected(*, apart: tuple[int, ...] = ()) -> World:
    """Three voters. Those that are not `apart` have elected the ring, and run two pods each."""
    world = World("10.0.0.0/28", quarantine_s=0.0)
    world.partition(apart)
    for voter in (1, 2, 3):
        world.add(voter, Consensus(3))
    for voter in {1, 2, 3}.difference(apart):
        fill(world, voter, 2)
    return world


def delete_files(world: World, *numbers: int) -> None:
    for number in numbers:
        world.lose_files(number)
    for number in numbers:
        world.start_services(number)


@pytest.mark.parametrize("has_observer", [False, True])
def test_voter_without_files_elects_no_second_ring(*, has_observer: bool) -> None:
    world = elected(apart=(2,))
    world.partition([1])
    delete_files(world, 3)
    if has_observer:
        world.add(4, Observer())
    fill(world, 2, 8)
    world.run(120.0)

    assert twins(world) == set()
    assert world.status(3) == "awaiting consensus (quorum: 3, known: 2)"
    comes_to_rest(world, *world.peers)


def test_old_vote_of_an_unreachable_voter_does_not_count() -> None:
    """The second voter has seen the proposal of the first one, but not the result."""
    world = World("10.0.0.0/28", quarantine_s=0.0)
    for voter in (1, 2):
        world.add(voter, Consensus(3))
    world.run(2.0)
    world.prime(1)
    world.run(0.2)
    world.partition([2])
    world.add(3, Consensus(3))
    for voter in (3, 1):
        fill(world, voter, 2)
    world.partition([1])
    delete_files(world, 3)
    fill(world, 2, 8)
    world.run(120.0)

    assert twins(world) == set()
    comes_to_rest(world, 1, 2, 3)


def test_all_voters_without_files_elect_the_ring_again() -> None:
    world = elected()

    delete_files(world, 1, 2, 3)
    fill(world, 1, 16, "later")

    assert len(world.peers[1].containers) > 2
    comes_to_rest(world, 1, 2, 3)


def test_idle_voter_helps_voters_without_files() -> None:
    world = elected(apart=(2,))

    delete_files(world, 1, 3)
    world.heal()
    world.run(30.0)

    assert all(world.owners(voter) for voter in (1, 2, 3))
    comes_to_rest(world, 1, 2, 3)


def test_seed_gives_voters_without_files_a_ring_while_one_is_dead() -> None:
    """docs/recovery.md has these steps."""
    world = elected()
    dead(world, 3)
    delete_files(world, 1, 2)
    world.run(120.0)
    assert not world.owners(1)

    world.restart_with(1, seeds(1))
    fill(world, 1, 16, "later")

    comes_to_rest(world, 1, 2)
    assert len(world.peers[1].containers) == 12


def test_voter_remembers_the_loss_of_its_files_after_its_pods_have_ended() -> None:
    world = elected(apart=(2,))
    world.partition([1])
    delete_files(world, 3)
    world.run(5.0)
    for name in ("p3-0", "p3-1"):
        world.release(3, name)

    world.peers[3].crash()
    world.peers[3].start()
    fill(world, 2, 8)

    assert twins(world) == set()
    comes_to_rest(world, 1, 2, 3)
