"""The election of the first ring: one ring, whatever the links do."""

from __future__ import annotations

import random

import pytest

from tests.sim_ipam.network import Links
from tests.sim_ipam.peer import Speed
from tests.sim_ipam.world import World, peer_name
from weave_ipam.core.ring.paxos import GATHER_S
from weave_ipam.core.values.options import Consensus
from weave_model.prefix import Prefix
from weave_model.ring import Genesis

pytestmark = pytest.mark.sim

UNIVERSE = Prefix.parse("10.0.0.0/24")
A, B, C = (peer_name(number) for number in (1, 2, 3))
# The number of trials of each size with each seed. The fixed seeds run 5 times as many.
TRIALS = 4


def geneses(world: World) -> set[Genesis]:
    """All first rings that any peer ever had. Gossip keeps every document."""
    return {
        document.genesis
        for peer in world.peers.values()
        for document in peer.state.documents.values()
    }


def trial(voters: int, seed: int) -> None:
    """Voters start, vanish, lose their state and are cut off at random. Then all faults end."""
    rng = random.Random(f"{voters} {seed}")
    links = Links(rng.choice((0.0, 0.05, 0.3)), rng.choice((0.0, 0.3)), 0.1, 0.5)
    world = World("10.0.0.0/24", seed=rng.getrandbits(32), links=links, speed=Speed(0.02, 0.02))
    numbers = list(range(1, voters + 1))
    world.partition(*([number] for number in numbers))
    for number in numbers:
        world.add(number, Consensus(voters))
        world.prime(number)
    for _ in range(12):
        fault = rng.random()
        if fault < 0.7:
            groups: list[list[int]] = [[] for _ in range(rng.randint(1, 3))]
            for number in numbers:
                rng.choice(groups).append(number)
            world.partition(*groups)
        else:
            peer = world.peers[rng.choice(numbers)]
            peer.crash()
            if fault < 0.8:
                peer.lose_state()
            peer.start()
            world.prime(int.from_bytes(peer.name[-2:], "big"))
        world.run(rng.choice((0.05, 0.5, 2.0)))
        assert len(geneses(world)) <= 1
    world.heal()
    links.loss = 0.0
    done = world.settle(lambda: all(world.owners(number) for number in numbers), 90.0)
    assert done, [world.status(number) for number in numbers]
    world.run(5.0)
    assert len(geneses(world)) == 1
    assert len({tuple(world.owners(number).items()) for number in numbers}) == 1


@pytest.mark.parametrize("voters", range(1, 9))
def test_partitions_and_restarts_never_create_two_rings(voters: int, sim_seed: int) -> None:
    """Also for even numbers. Weave Net's quorum on Kubernetes was not a majority there."""
    for number in range(TRIALS):
        trial(voters, sim_seed * TRIALS + number)


def test_two_halves_of_four_voters_create_no_ring() -> None:
    world = World()
    world.partition([1, 2], [3, 4])
    for number in (1, 2, 3, 4):
        world.add(number, Consensus(4))
        world.prime(number)

    world.run(120.0)

    assert not geneses(world)
    assert world.status(1) == "awaiting consensus (quorum: 3, known: 2)"


def test_forty_voters_that_start_together_agree_soon() -> None:
    """Weave Net needed 15 minutes, or never finished."""
    world = World("10.0.0.0/16", links=Links(0.05, 0.0, 0.0, 0.5, repair_s=10.0))
    for number in range(1, 41):
        world.add(number, Consensus(40))
        world.prime(number)

    assert world.settle(lambda: all(world.owners(number) for number in world.peers), 10.0)


def test_all_present_voters_share_the_first_ring(sim_seed: int) -> None:
    """A quorum of two was faster than the third peer, which then got an eighth of the range or
    nothing.
    """
    for number in range(TRIALS):
        world = World("10.0.0.0/24", seed=sim_seed * TRIALS + number, links=Links(delay_s=0.05))
        for voter in (1, 2, 3):
            world.add(voter, Consensus(3))
        world.prime(1)
        world.run(5.0)

        assert world.owners(2) == {"10.0.0.0/25": 1, "10.0.0.128/26": 2, "10.0.0.192/26": 3}


def test_a_quorum_does_not_wait_long_for_the_others() -> None:
    world = World()
    for voter in (1, 2):
        world.add(voter, Consensus(3))
    world.prime(1)

    assert world.settle(lambda: bool(world.owners(1) and world.owners(2)), 2 * GATHER_S)


def test_voters_of_another_range_do_not_count() -> None:
    """Both sides report it: with the third peer, each of them would have a majority."""
    world = World("10.0.0.0/24")
    world.add(1, Consensus(3))
    world.add(2, Consensus(3), "10.99.0.0/24")
    for number in (1, 2):
        world.prime(number)
    world.run(60.0)

    assert not geneses(world)
    for number, other, received, ours in (
        (1, 2, "10.99.0.0/24", "10.0.0.0/24"),
        (2, 1, "10.0.0.0/24", "10.99.0.0/24"),
    ):
        allocator = world.peers[number].allocator
        assert allocator is not None
        (status,) = allocator.status().families
        assert status.status == "awaiting consensus (quorum: 2, known: 1)"
        assert status.troubles == (
            (
                f"{peer_name(other)}(node-{other}): Incompatible IP allocation ranges"
                f" (received: {received}, ours: {ours})"
            ),
        )
