"""What others say is bounded before it is looked at: no document makes a peer work without end."""

from __future__ import annotations

import pytest

import weave_ipam.core.ring.limits
from weave_ipam.core.ring.genesis import MAX_SEEDS, differing
from weave_ipam.core.ring.limits import document_fault
from weave_ipam.core.ring.paxos import MAX_ROUND, acceptor_fault
from weave_ipam.core.values.documents import AcceptorState, Ballot
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import Block, Genesis, RingDocument

RANGE = Prefix.parse("10.0.0.0/16")


def names(count: int) -> tuple[PeerName, ...]:
    return tuple(PeerName(bytes([2, 0, 0, 0, n // 256, n % 256])) for n in range(count))


def test_document_with_too_many_blocks_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(weave_ipam.core.ring.limits, "MAX_ENTRIES", 1)
    blocks = tuple(Block(half, 0) for half in RANGE.halves())

    assert document_fault(RANGE, RingDocument(RANGE, Genesis(names(1)), blocks[:1])) is None
    fault = document_fault(RANGE, RingDocument(RANGE, Genesis(names(1)), blocks))
    assert fault == "2 blocks, grants and claims: the limit is 1"


def test_document_with_too_many_seeds_is_refused() -> None:
    many = Genesis(names(MAX_SEEDS + 1))

    assert document_fault(RANGE, RingDocument(RANGE, Genesis(names(MAX_SEEDS)))) is None
    fault = document_fault(RANGE, RingDocument(RANGE, many))
    assert fault == f"{MAX_SEEDS + 1} seeds: the limit is {MAX_SEEDS}"


def test_vote_outside_the_limits_is_refused() -> None:
    me = names(1)[0]
    ballot = Ballot(1, me)
    late = AcceptorState(promised=Ballot(MAX_ROUND, me))
    wide = AcceptorState(ballot, ballot, Genesis(names(MAX_SEEDS + 1)))

    assert acceptor_fault(AcceptorState(ballot, ballot, Genesis(names(1)))) is None
    assert acceptor_fault(late) == f"round {MAX_ROUND} is out of bounds"
    assert acceptor_fault(wide) == f"{MAX_SEEDS + 1} seeds: the limit is {MAX_SEEDS}"


def test_vote_that_contradicts_itself_is_refused() -> None:
    me = names(1)[0]
    lower, higher = Ballot(1, me), Ballot(2, me)
    value = Genesis(names(1))

    for without in (AcceptorState(lower, lower, None), AcceptorState(lower, None, value)):
        assert "without a" in str(acceptor_fault(without))
    for unpromised in (AcceptorState(None, lower, value), AcceptorState(lower, higher, value)):
        fault = acceptor_fault(unpromised)
        assert fault == "the accepted ballot is greater than the promised one"


def test_message_shortens_a_long_list_of_seeds() -> None:
    text = differing(Genesis(names(1)), Genesis(names(100)))

    assert text.endswith(" and 92 more])")
