"""A peer loses its state around a claim, and its documents are late. The model found both
histories."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.sim_ipam.clusters import (
    comes_to_rest,
    dead,
    fill,
    grants_of,
    removed,
    seeds,
    sixteen,
    twins,
)
from tests.sim_ipam.coordination import Coordination
from tests.sim_ipam.replica import DocumentId, Replica, Stored
from tests.sim_ipam.test_lost_state import restart_without_state
from tests.sim_ipam.world import address_of, peer_name, peer_number
from weave_ipam.core.values.documents import TOPIC_RING, SpaceRequest, family_key
from weave_ipam.core.values.results import Left, Reclaimed
from weave_model.prefix import Family, Prefix
from weave_model.ring import FIRST, Epoch

pytestmark = pytest.mark.sim

# An address in the share of peer 4.
ADDRESS = "10.0.0.13"


@pytest.fixture
def late(monkeypatch: pytest.MonkeyPatch) -> set[tuple[int, int]]:
    """Pairs of a writer and a reader. No ring document of the writer reaches the reader."""
    pairs: set[tuple[int, int]] = set()
    accepts = Replica.accepts

    def unless_late(self: Replica, document: DocumentId, stored: Stored) -> bool:
        topic, writer, _ = document
        if topic == TOPIC_RING and (peer_number(writer), peer_number(self.name)) in pairs:
            # Gossip tries again only after a change.
            self.changes += 1
            return False
        return accepts(self, document, stored)

    monkeypatch.setattr(Replica, "accepts", unless_late)
    return pairs


def test_late_grant_of_a_lost_life_gives_no_address_twice(late: set[tuple[int, int]]) -> None:
    world = sixteen(1, 2, 3, 4)
    late |= {(writer, reader) for writer in (2, 4) for reader in (1, 3)}
    first = world.allocate(2, "first", address=ADDRESS)
    world.run(2.0)
    assert address_of(first) == ADDRESS
    world.release(2, "first")
    world.run(2.0)
    world.peers[2].message_received(peer_name(3), SpaceRequest(Prefix.parse(ADDRESS), FIRST))
    world.run(2.0)
    assert grants_of(world, 2, 3) == {f"{ADDRESS}/32"}
    document = TOPIC_RING, peer_name(2), family_key(Family.IPV4)
    with_grant = world.peers[2].replica.documents[document]
    dead(world, 4)
    restart_without_state(world, 2)
    world.reclaim(1, 4)
    world.allocate(1, "claimant", address=ADDRESS)
    world.run(15.0)

    world.peers[3].document_received(document, with_grant)
    world.allocate(3, "receiver", address=ADDRESS)
    world.run(2.0)

    assert twins(world) == set()
    late.clear()
    comes_to_rest(world, 1, 2, 3)


@pytest.mark.usefixtures("without_holdings")
def test_claim_asks_a_peer_again_that_has_lost_its_state(late: set[tuple[int, int]]) -> None:
    """The next life does not know the promise of the former one."""
    world = sixteen(1, 2, 3, 4)
    fill(world, 2, 1)
    dead(world, 3, 4)
    removal = world.reclaim(1, 4)
    world.run(5.0)
    late |= {(2, 1), (2, 3)}

    restart_without_state(world, 2)
    world.run(5.0)
    world.start_node(3)
    world.run(10.0)

    assert not removal.is_answered
    assert world.awaits(1, 2)
    late.clear()
    world.run(20.0)
    assert isinstance(removal.outcome, Reclaimed)


@pytest.mark.parametrize("is_shared", [True, False])
def test_claim_does_not_wait_for_a_peer_that_has_left_without_blocks(*, is_shared: bool) -> None:
    world = sixteen(1, 2)
    world.add(3, seeds(1, 2))
    if not is_shared:
        for peer in world.peers.values():
            peer.use(Coordination())
    world.run(5.0)
    left = world.leave(3)
    dead(world, 2)
    assert isinstance(left.outcome, Left)

    removed(world, 1, 2)


def test_claim_does_not_wait_for_the_next_life_of_a_peer_with_another_family() -> None:
    world = sixteen(1, 2)
    world.add(3, seeds(3), "fd00::/120")
    fill(world, 3, 1)
    restart_without_state(world, 3)
    world.run(10.0)
    assert world.coordination.returns[peer_name(3)] > FIRST
    dead(world, 2)

    removed(world, 1, 2)


def test_claim_does_not_wait_for_a_life_that_only_a_copy_has_registered() -> None:
    world = sixteen(1, 2, 3)
    world.coordination.returns[peer_name(3)] = Epoch(1)
    dead(world, 2)

    removed(world, 1, 2)


def test_document_under_an_unknown_key_ends_no_life() -> None:
    world = sixteen(1, 2)
    owners, writer = world.owners(1), world.peers[2]
    document = replace(writer.state.documents[Family.IPV4], epoch=Epoch(7))

    world.mesh.publish(writer.replica, TOPIC_RING, "junk", document)
    world.run(5.0)

    assert world.owners(1) == owners
