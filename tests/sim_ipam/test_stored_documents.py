"""ipam stores the ring documents of other peers. Gossip may drop one while ipam is down."""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import comes_to_rest, dead, fill, removed, seeds, sixteen
from tests.sim_ipam.coordination import Coordination
from tests.sim_ipam.world import World, peer_name

pytestmark = pytest.mark.sim


def with_stored_document(*, shares_coordination: bool) -> World:
    """Peer 3 leaves while ipam of peer 4 is down. Then peer 5 removes the seeds."""
    world = sixteen(1, 2)
    world.add(3, seeds(1, 2))
    fill(world, 3, 1)
    world.release(3, "p3-0")
    world.add(4, seeds(1, 2))
    world.run(5.0)
    world.peers[4].crash()
    if not shares_coordination:
        for peer in world.peers.values():
            peer.use(Coordination())

    world.leave(3)
    world.run(10.0)
    dead(world, 3)
    world.mesh.remove_peer(world.peers[1].replica, peer_name(3))
    world.run(2.0)
    world.peers[4].start()
    world.add(5, seeds(1, 2)).use(world.coordination if shares_coordination else Coordination())
    world.run(5.0)
    dead(world, 1, 2)
    for victim in (1, 2):
        world.reclaim(5, victim)
    world.run(300.0)
    return world


def test_stored_document_of_a_peer_that_left_does_not_keep_its_blocks() -> None:
    world = with_stored_document(shares_coordination=True)

    assert 3 not in world.owners(4).values()
    comes_to_rest(world, 4, 5)


def test_removal_frees_the_blocks_of_a_stored_document_without_kubernetes_or_redis() -> None:
    world = with_stored_document(shares_coordination=False)
    assert 3 in world.owners(4).values()

    removed(world, 4, 3)

    assert 3 not in world.owners(4).values()
    comes_to_rest(world, 4, 5)
