"""Views that differed in Weave Net: rows 9 and 10, defects 1, 2, 3, 5 and 6.

Numbers are the rows of the list of field failures and of the defects found by reading.
"""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import cluster, conflicts, everybody_agrees, fill, twins
from tests.sim_ipam.world import World, address_of, peer_name
from weave_ipam.core.values.options import Agreed, Consensus
from weave_model.prefix import Family, Prefix
from weave_model.ring import Block, Genesis, RingDocument

pytestmark = pytest.mark.sim


def test_row_9_and_defect_6_all_peers_choose_the_same_owner_of_a_block() -> None:
    """The peer that loses the block still knows which of its addresses are in use. No link is
    closed.
    """
    world = cluster("10.0.0.0/28", 1, 2, 3)
    mine = world.allocate(2, "mine")
    world.run(1.0)
    genesis = Genesis(tuple(peer_name(number) for number in (1, 2, 3)))
    universe = Prefix.parse("10.0.0.0/28")
    rival = RingDocument(universe, genesis, (Block(universe, 1),))

    rivals = world.peers[3]
    rivals.crash()
    world.mesh.publish(rivals.replica, "ring", "4", rival)
    world.run(5.0)

    assert world.owners(1) == world.owners(2) == {"10.0.0.0/28": 3}
    assert conflicts(world, 2) == [f"{address_of(mine)}/32"]
    assert any("stops allocating from it" in note for note in world.peers[2].notes)


def test_row_9_peer_requests_its_conflicting_address_from_the_owner() -> None:
    world = cluster("10.0.0.0/28", 1, 2)
    mine = world.allocate(2, "mine")
    world.run(1.0)
    world.kill_node(2)
    world.run(1.0)
    world.reclaim(1, 2)
    world.run(5.0)

    world.peers[2].containers.clear()
    world.start_node(2)
    world.run(10.0)

    assert not conflicts(world, 2)
    assert world.owners(1)[f"{address_of(mine)}/32"] == 2


def test_row_10_and_defect_1_an_even_number_of_voters_needs_a_majority() -> None:
    world = World()
    world.partition([1], [2])
    for number in (1, 2):
        world.add(number, Consensus(2))
        world.prime(number)
    world.run(60.0)

    assert world.owners(1) == world.owners(2) == {}


def test_row_10_coordination_gives_one_ring_in_every_partition() -> None:
    world = World()
    world.partition([1], [2], [3])
    for number in (1, 2, 3):
        world.add(number, Agreed())
        world.prime(number)
    world.run(5.0)
    world.heal()
    world.run(5.0)

    assert world.owners(1) == world.owners(2) == world.owners(3) != {}


@pytest.mark.parametrize("jump", [0.0, 3600.0])
def test_node_that_joins_takes_the_ring_of_its_peers_when_coordination_lost_it(jump: float) -> None:
    """If the ConfigMap is deleted, the range must not be divided again. Otherwise addresses would
    be used twice.
    """
    world = World()
    world.add(1, Agreed())
    running = world.allocate(1, "a")
    world.run(5.0)
    first = world.coordination.geneses[Family.IPV4]
    world.coordination.lose_records()
    world.links.notice_s = 1.0

    world.add(2, Agreed())
    joined = world.allocate(2, "b")
    world.run(0.1)
    world.peers[2].clock_offset = jump
    world.peers[2].tick()
    world.run(10.0)

    assert address_of(running) != address_of(joined)
    assert everybody_agrees(world, 1, 2)
    assert world.coordination.geneses[Family.IPV4] == first


@pytest.mark.parametrize("restarts", [False, True])
def test_node_that_joins_alone_takes_the_ring_that_the_others_wrote_again(
    *, restarts: bool
) -> None:
    """Seed 3000102: Coordination had lost the first ring, and the new node reached no other."""
    world = World("10.0.0.0/28")
    for number in (1, 2):
        world.add(number, Agreed())
    fill(world, 1, 8)
    first = world.coordination.geneses[Family.IPV4]
    world.coordination.lose_records()
    if restarts:
        world.peers[1].crash()
        world.peers[1].start()
    world.run(60.0)

    world.partition([1, 2], [3])
    world.add(3, Agreed())
    fill(world, 3, 16)

    assert world.coordination.geneses[Family.IPV4] == first
    assert twins(world) == set()


def test_ring_is_written_again_while_some_peers_do_not_reach_coordination() -> None:
    world = World("10.0.0.0/28")
    for number in (1, 2, 3):
        world.add(number, Agreed())
    fill(world, 1, 1)
    first = world.coordination.geneses[Family.IPV4]
    for number in (1, 2):
        world.coordination.cut(peer_name(number))
    world.coordination.lose_records()

    world.run(60.0)

    assert world.coordination.geneses[Family.IPV4] == first


def test_defect_2_a_voter_that_restarts_is_the_same_voter() -> None:
    world = World()
    world.partition([1], [2])
    world.add(1, Consensus(3))
    world.add(2, Consensus(3))
    world.prime(1)
    for _ in range(5):
        world.run(1.0)
        world.peers[1].crash()
        world.peers[1].start()
        world.prime(1)
    world.run(5.0)

    assert world.status(1) == "awaiting consensus (quorum: 2, known: 1)"
    assert world.owners(1) == {}
