"""What a peer finds in its store: of other options, of another name, in disorder."""

from __future__ import annotations

from services.ipam.tests.core.test_allocator import ME, POD, RANGE, started
from services.ipam.tests.core.test_refusals import NOW, OTHER, OTHER_POD, hosts
from services.ipam.tests.core.test_unfit import records
from weave_ipam.core.pool.space import Space
from weave_ipam.core.requests.ledger import Ledger
from weave_ipam.core.values.documents import (
    TOPIC_PAXOS,
    AcceptorState,
)
from weave_ipam.core.values.effects import Quarantine, RequestId
from weave_ipam.core.values.options import Consensus, FamilyOptions, Options
from weave_ipam.core.values.records import (
    Allocation,
    QuarantineRecord,
    State,
)
from weave_ipam.core.values.results import Released
from weave_model.attachment import Workload
from weave_model.prefix import Family, Prefix


def held(text: str, generation: int = 1) -> Allocation:
    return Allocation(POD, hosts(text), Workload(), generation, NOW)


def test_release_frees_an_address_of_another_range_at_once() -> None:
    allocator, _ = started(State(name=ME, allocations={POD: held("10.9.0.1")}))

    allocator.release(RequestId(1), POD, 0, NOW)
    effects = allocator.take_effects()

    assert Released(hosts("10.9.0.1")) in [getattr(e, "outcome", None) for e in effects]
    assert not [r for r in records(effects) if isinstance(r, QuarantineRecord)]


def test_start_ignores_a_quarantined_address_of_another_range() -> None:
    """An address that is in use is released in the same way."""
    quarantine = dict.fromkeys(hosts("10.9.0.1", "10.0.3.7", "10.0.3.9"), NOW + 30)
    state = State(name=ME, allocations={POD: held("10.0.3.7")}, quarantine=quarantine)

    allocator, _ = started(state)

    (family,) = allocator.status().families
    assert (family.active, family.quarantined) == (1, 1)


def test_newer_holder_keeps_an_address_that_is_stored_twice() -> None:
    (address,) = hosts("10.0.3.7")
    newer = Allocation(OTHER_POD, (address,), Workload(), 2, NOW)
    ledger = Ledger({POD: held("10.0.3.7"), OTHER_POD: newer}, 3, 0)
    assert len(ledger.all()) == 2

    ledger.remove(POD)

    assert ledger.holder(address) == OTHER_POD
    assert ledger.all() == (newer,)


def test_peer_does_not_publish_an_old_vote_on_another_range() -> None:
    options = Options(ME, (FamilyOptions(RANGE, RANGE),), Consensus(3))
    allocator, _ = started(options=options)
    vote = AcceptorState(universe=Prefix.parse("10.9.0.0/24"))

    for writer in (ME, OTHER):
        allocator.gossip.document_received(TOPIC_PAXOS, writer, "4", vote, NOW)

    effects = allocator.take_effects()
    assert [e.writer for e in effects if isinstance(e, Quarantine)] == [OTHER]


def test_quarantine_lasts_until_the_later_of_two_times() -> None:
    space = Space(Family.IPV4)
    space.set_held([RANGE])
    number = RANGE.address + 7

    for until in (10.0, 20.0):
        space.quarantine(number, until)

    assert space.end_quarantines(15.0) == []
    assert space.end_quarantines(20.0) == [number]
    assert space.usable_count(RANGE) == RANGE.size - 2
