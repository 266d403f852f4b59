"""One peer alone: requests, answers, effects."""

from __future__ import annotations

import random
from dataclasses import replace

from weave_ipam.core.allocator import Allocator
from weave_ipam.core.values.documents import TOPIC_SPACE, TOPICS_NEEDED, SpaceAdvice
from weave_ipam.core.values.effects import (
    Answer,
    Effect,
    Persist,
    Publish,
    ReadFence,
    RegisterReturn,
    RequestId,
)
from weave_ipam.core.values.options import FamilyOptions, Options, Seeded
from weave_ipam.core.values.records import State
from weave_ipam.core.values.results import Allocated, InUse, PeerInfo
from weave_ipam.testing.stored_state import with_records
from weave_model.attachment import NODE_CONTAINER_ID, AttachmentKey, ContainerId, Workload
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import FIRST, Genesis

ME = PeerName(bytes([2, 0, 0, 0, 0, 1]))
RANGE = Prefix.parse("10.0.3.0/26")
POD = AttachmentKey("weave", ContainerId("pod"), "eth0")


ALONE = Options(ME, (FamilyOptions(RANGE, RANGE),), Seeded(Genesis((ME,))))


def started(
    state: State | None = None, now: float = 1000.0, options: Options = ALONE
) -> tuple[Allocator, list[Effect]]:
    allocator = Allocator(options, state or State(), random.Random(1), now)
    effects = allocator.take_effects()
    allocator.gossip.peers_changed([], now)
    for topic in TOPICS_NEEDED:
        allocator.gossip.documents_synced(topic, now)
    allocator.adopt([], now)
    if ReadFence(ME) in effects:
        allocator.coordination.fence_read(ME, None, now)
        allocator.coordination.return_registered(FIRST, now)
    return allocator, effects + allocator.take_effects()


def test_allocator_stores_an_allocation_before_it_answers() -> None:
    allocator, effects = started()

    allocator.allocate(RequestId(1), POD, Workload(), (), (), 1000.0)
    effects += allocator.take_effects()

    answer = next(effect for effect in effects if isinstance(effect, Answer))
    before = effects[: effects.index(answer)]
    assert isinstance(answer.outcome, Allocated)
    state = State()
    for effect in before:
        if isinstance(effect, Persist):
            state = with_records(state, effect.records)
    assert state.allocations[POD].addresses == (answer.outcome.addresses[0].address,)


def test_attachment_keeps_its_address_after_a_restart() -> None:
    allocator, effects = started()
    allocator.allocate(RequestId(1), POD, Workload(), (), (), 1000.0)
    effects += allocator.take_effects()
    first = next(effect for effect in effects if isinstance(effect, Answer)).outcome
    state = State()
    for effect in effects:
        if isinstance(effect, Persist):
            state = with_records(state, effect.records)

    again, _ = started(state)
    again.allocate(RequestId(2), POD, Workload(), (), (), 1001.0)

    assert Answer(RequestId(2), first) in again.take_effects()


def test_adoption_leaves_out_a_pod_that_was_released_before() -> None:
    """The router answered before the pod ended, and the answer took longer than the DEL."""
    allocator = Allocator(ALONE, State(), random.Random(1), 1000.0)
    assert allocator.needs_adoption

    allocator.release(RequestId(1), POD, 0, 1000.0)
    allocator.adopt([InUse(POD, (Prefix.parse("10.0.3.7"),), Workload())], 1000.0)

    assert allocator.lookup(POD) is None


def test_adoption_does_not_give_the_node_its_former_address_again() -> None:
    """The router shows the old address until it has set the new one."""
    allocator, _ = started()
    key = AttachmentKey("weave", NODE_CONTAINER_ID, "weave")
    allocator.allocate(RequestId(1), key, Workload(), (), (), 1000.0)
    before = allocator.lookup(key)

    allocator.adopt([InUse(key, (Prefix.parse("10.0.0.77/32"),), Workload())], 1000.0)

    assert before is not None
    assert allocator.lookup(key) == before


def test_peer_registers_the_nickname_that_gossip_reports_later() -> None:
    """Without it, the deletion of its Node would not remove a peer that no other one has met."""
    allocator, _ = started(options=replace(ALONE, nickname=""))

    allocator.gossip.peers_changed([PeerInfo(ME, "node-1")], 1000.0)

    assert RegisterReturn(FIRST, "node-1", ()) in allocator.take_effects()


def test_seed_publishes_its_free_addresses_as_soon_as_it_has_them() -> None:
    """Otherwise the other peers would report a full range for some seconds."""
    _, effects = started()

    counts = [e.value for e in effects if isinstance(e, Publish) and e.topic == TOPIC_SPACE]

    assert isinstance(counts[-1], SpaceAdvice)
    assert counts[-1].free > 0
