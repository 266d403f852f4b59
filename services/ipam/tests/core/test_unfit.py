"""One peer alone: what is asked for or answered when it does not fit."""

from __future__ import annotations

import random
from dataclasses import replace

from services.ipam.tests.core.test_allocator import ME, POD, RANGE, started
from services.ipam.tests.core.test_refusals import NOW, OTHER, OTHER_POD, answers, hosts
from weave_ipam.core.allocator import Allocator
from weave_ipam.core.pool.conflicts import RECOVERY_PAUSE_S
from weave_ipam.core.values.documents import (
    TOPIC_RING,
    TOPICS_NEEDED,
    Fence,
    Message,
    SpaceDenied,
    SpaceRequest,
)
from weave_ipam.core.values.effects import Effect, Persist, RequestId, SendMessage
from weave_ipam.core.values.options import Consensus, FamilyOptions, Options, Seeded
from weave_ipam.core.values.records import (
    BoundRecord,
    Record,
    State,
)
from weave_ipam.core.values.results import Allocated, PeerInfo
from weave_model.attachment import Workload
from weave_model.errors import Conflict, NotReady
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import FIRST, Block, Epoch, Genesis, RingDocument

THIRD = PeerName(bytes([2, 0, 0, 0, 0, 3]))
PART = Prefix.parse("10.0.3.0/28")


def records(effects: list[Effect]) -> list[Record]:
    return [record for e in effects if isinstance(e, Persist) for record in e.records]


def asked(allocator: Allocator) -> list[Message]:
    """The requests for blocks that this peer sends now."""
    return [e.message for e in allocator.take_effects() if isinstance(e, SendMessage)]


def with_a_dead_peer(*others: PeerName) -> Allocator:
    """A peer that knows these other peers. They were reachable, and are not any more."""
    allocator, _ = started()
    for reachable in (True, False):
        known = [PeerInfo(other, reachable=reachable) for other in others]
        allocator.gossip.peers_changed([PeerInfo(ME), *known], NOW)
    allocator.take_effects()
    return allocator


def test_an_address_outside_the_default_subnet_may_be_requested() -> None:
    options = Options(ME, (FamilyOptions(RANGE, PART),), Seeded(Genesis((ME,))))
    allocator, _ = started(options=options)

    allocator.allocate(RequestId(1), POD, Workload(), (), hosts("10.0.3.40"), NOW)

    (outcome,) = answers(allocator)
    assert isinstance(outcome, Allocated)
    assert [issued.subnet for issued in outcome.addresses] == [RANGE]


def test_refusal_names_the_holder_of_a_requested_address() -> None:
    allocator, _ = started()
    allocator.claim(RequestId(1), OTHER_POD, Workload(), hosts("10.0.3.7"), NOW)
    answers(allocator)

    allocator.allocate(RequestId(2), POD, Workload(), (), hosts("10.0.3.7"), NOW)

    (outcome,) = answers(allocator)
    assert isinstance(outcome, Conflict)
    assert str(outcome) == f"address 10.0.3.7 is already owned by {OTHER_POD}"


def test_request_waits_for_a_quarantined_address() -> None:
    allocator, _ = started()
    allocator.claim(RequestId(1), OTHER_POD, Workload(), hosts("10.0.3.7"), NOW)
    answers(allocator)
    allocator.release(RequestId(2), OTHER_POD, 0, NOW)
    answers(allocator)

    allocator.allocate(RequestId(3), POD, Workload(), (), hosts("10.0.3.7"), NOW)
    assert answers(allocator) == []
    assert allocator.why_pending(RequestId(3)) == (
        "waiting for address 10.0.3.7, which was released and is quarantined for 60 s"
        " (option --quarantine)"
    )

    allocator.tick(NOW + 61)
    (outcome,) = answers(allocator)
    assert isinstance(outcome, Allocated)
    assert [issued.address for issued in outcome.addresses] == list(hosts("10.0.3.7"))


def test_recreated_workload_gets_its_address_back_at_once() -> None:
    allocator, _ = started()
    workload = Workload("shop", "cart-0", "u-1")
    allocator.allocate(RequestId(1), OTHER_POD, workload, (), hosts("10.0.3.7"), NOW)
    answers(allocator)
    allocator.release(RequestId(2), OTHER_POD, 0, NOW)
    answers(allocator)

    another = replace(workload, name="cart-1")
    allocator.allocate(RequestId(3), POD, another, (), hosts("10.0.3.7"), NOW)
    assert answers(allocator) == []
    allocator.cancel(RequestId(3), NOW)
    successor = replace(workload, uid="u-2")
    allocator.allocate(RequestId(4), POD, successor, (), hosts("10.0.3.7"), NOW)

    (outcome,) = answers(allocator)
    assert isinstance(outcome, Allocated)
    assert [issued.address for issued in outcome.addresses] == list(hosts("10.0.3.7"))


def test_status_lists_a_waiting_claim_with_its_addresses() -> None:
    options = Options(ME, (FamilyOptions(RANGE, RANGE),), Consensus(3))
    allocator, _ = started(options=options)

    allocator.claim(RequestId(1), POD, Workload(), hosts("10.0.3.7"), NOW)
    allocator.take_effects()

    (family,) = allocator.status().families
    assert family.pending_claims == 1
    assert family.pending == (f"{POD} 10.0.3.7/32 (address 10.0.3.7 from no peer)",)


def test_removal_waits_until_the_addresses_in_use_are_known() -> None:
    options = Options(ME, (FamilyOptions(RANGE, RANGE),), Seeded(Genesis((ME,))))
    allocator = Allocator(options, State(), random.Random(1), NOW)
    allocator.gossip.peers_changed([], NOW)
    for topic in TOPICS_NEEDED:
        allocator.gossip.documents_synced(topic, NOW)
    allocator.coordination.fence_read(ME, None, NOW)
    allocator.coordination.return_registered(FIRST, NOW)

    allocator.reclaim(RequestId(1), OTHER, NOW)

    (outcome,) = answers(allocator)
    assert isinstance(outcome, NotReady)
    assert "the addresses in use: the router has not answered" in str(outcome)


def test_caller_of_one_of_two_takeovers_can_cancel() -> None:
    allocator = with_a_dead_peer(OTHER, THIRD)
    for number, victim in enumerate((OTHER, THIRD)):
        allocator.reclaim(RequestId(number), victim, NOW)

    assert allocator.why_pending(RequestId(1)) == f"waiting for the fence of {THIRD}"
    assert allocator.cancel(RequestId(1), NOW)

    assert allocator.why_pending(RequestId(1)) == ""
    assert allocator.why_pending(RequestId(0)) == f"waiting for the fence of {OTHER}"


def test_late_answer_of_coordination_is_ignored() -> None:
    allocator = with_a_dead_peer(OTHER)

    allocator.coordination.fence_written(Fence(OTHER, Epoch(1), ME), NOW)
    allocator.coordination.holdings_recorded([], [], NOW)
    allocator.coordination.fence_failed(OTHER, "it is down", NOW)
    assert allocator.take_effects() == []

    allocator.tick(NOW + 100)
    assert records(allocator.take_effects()) == [BoundRecord()]


def test_removal_of_an_unknown_document_is_ignored() -> None:
    allocator, _ = started()

    allocator.gossip.document_removed("ring", OTHER, "6", NOW)
    allocator.gossip.document_removed("another topic", OTHER, "4", NOW)

    assert allocator.take_effects() == []


def test_refused_request_for_a_conflicting_address_is_repeated_after_a_pause() -> None:
    """The new owner uses the address, too, maybe for long."""
    (address,) = hosts("10.0.3.40")
    allocator, _ = started()
    allocator.claim(RequestId(1), POD, Workload(), (address,), NOW)
    answers(allocator)
    allocator.gossip.peers_changed([PeerInfo(ME), PeerInfo(OTHER)], NOW)
    _, upper = RANGE.halves()
    owners = RingDocument(RANGE, Genesis((ME,)), (Block(upper, 5),))
    allocator.gossip.document_received(TOPIC_RING, OTHER, "4", owners, NOW)
    assert asked(allocator) == [SpaceRequest(address, in_use=True)]

    allocator.gossip.message_received(OTHER, SpaceDenied(address, "it is in use"), NOW)
    assert asked(allocator) == []
    allocator.tick(NOW + RECOVERY_PAUSE_S - 1)
    assert asked(allocator) == []

    allocator.tick(NOW + RECOVERY_PAUSE_S)
    assert asked(allocator) == [SpaceRequest(address, in_use=True)]


def test_own_nickname_names_this_peer_unless_it_is_ambiguous() -> None:
    options = Options(ME, (FamilyOptions(RANGE, RANGE),), Seeded(Genesis((ME,))), nickname="node-1")
    allocator, _ = started(options=options)
    assert allocator.resolve_peer("node-1") == ME

    allocator.gossip.peers_changed([PeerInfo(ME), PeerInfo(OTHER, nickname="node-1")], NOW)

    assert allocator.resolve_peer("node-1") is None
    assert allocator.resolve_peer(str(OTHER)) == OTHER
