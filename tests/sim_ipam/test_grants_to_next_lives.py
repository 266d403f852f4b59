"""A removed peer gets no block before it has registered its next life. No claim waits for it until
then, so it could later list a block that another peer has taken over."""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import dead, fill, grants_of, removed, seeds, sixteen, twins
from tests.sim_ipam.coordination import Coordination
from tests.sim_ipam.world import World, peer_name
from weave_ipam.core.values.documents import SpaceRequest
from weave_model.prefix import Prefix
from weave_model.ring import FIRST, Epoch

pytestmark = pytest.mark.sim


def back_without_coordination(*, pods: int) -> World:
    """Peer 2 has removed peer 1. That one runs again, and reaches only the mesh."""
    world = sixteen(1, 2, 3)
    fill(world, 1, pods)
    dead(world, 1)
    removed(world, 2, 1)
    world.coordination.cut(peer_name(1))
    world.start_node(1)
    world.run(10.0)
    return world


def test_old_pods_do_not_get_addresses_that_a_later_claim_takes() -> None:
    world = back_without_coordination(pods=2)
    dead(world, 1, 2)
    removed(world, 3, 2)
    fill(world, 3, 16)

    world.partition([1])
    world.coordination.join(peer_name(1))
    world.start_node(1)
    for number in range(2):
        world.release(1, f"p1-{number}")
    fill(world, 1, 2, "new")

    assert len(world.peers[3].containers) == 14
    assert twins(world) == set()


@pytest.mark.parametrize("epoch", [FIRST, Epoch(1)])
def test_request_of_a_removed_peer_gets_no_block(epoch: Epoch) -> None:
    """The request may be late."""
    world = back_without_coordination(pods=0)

    world.peers[2].message_received(peer_name(1), SpaceRequest(Prefix.parse("10.0.0.0/28"), epoch))
    world.run(5.0)

    assert grants_of(world, 2, 1) == set()


def test_leaving_peer_waits_until_the_only_other_one_has_begun_its_next_life() -> None:
    world = sixteen(1, 2)
    dead(world, 1)
    removed(world, 2, 1)
    world.coordination.cut(peer_name(1))
    world.start_node(1)
    world.run(10.0)

    world.leave(2)
    world.run(5.0)
    assert grants_of(world, 2, 1) == set()

    world.coordination.join(peer_name(1))
    world.run(10.0)
    left = world.leave(2)
    world.run(10.0)
    assert left.is_answered
    assert world.owners(1) == {"10.0.0.0/28": 1}


def test_leaving_peer_registers_a_new_one_before_it_hands_over() -> None:
    world = sixteen(1, 2)
    world.partition([1])
    world.coordination.cut(peer_name(3))
    world.add(3, seeds(1, 2))
    world.run(2.0)

    world.leave(2)
    world.run(2.0)

    assert grants_of(world, 2, 3) == {"10.0.0.8/29"}
    assert peer_name(3) in world.coordination.returns


def test_leaving_peer_registers_a_new_one_again_after_a_failure() -> None:
    world = sixteen(1, 2)
    world.partition([1])
    for number in (2, 3):
        world.coordination.cut(peer_name(number))
    world.add(3, seeds(1, 2))
    world.run(2.0)
    world.leave(2)
    world.run(2.0)

    world.coordination.join(peer_name(2))
    world.run(5.0)

    assert peer_name(3) in world.coordination.returns


def test_claim_gives_no_address_to_a_peer_that_has_left() -> None:
    world = sixteen(1, 2, 3)
    fill(world, 1, 2)
    left = world.leave(1)
    world.run(10.0)
    assert left.is_answered

    dead(world, 2)
    removed(world, 3, 2)

    assert grants_of(world, 3, 1) == set()


def test_removed_peer_without_a_document_or_a_fence_still_gets_addresses() -> None:
    """Without Kubernetes or Redis, only the documents of the others tell it of its removal."""
    world = sixteen(1, 2)
    world.add(3, seeds(1, 2))
    for peer in world.peers.values():
        peer.use(Coordination())
    world.run(5.0)
    dead(world, 3)
    removed(world, 1, 3)
    world.run(5.0)

    world.start_node(3)
    fill(world, 3, 2)

    assert len(world.peers[3].containers) == 2
