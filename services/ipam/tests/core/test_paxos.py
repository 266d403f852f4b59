"""One voter in the election of the first ring."""

from __future__ import annotations

import random

from weave_ipam.core.ring.initial import Initial
from weave_ipam.core.ring.paxos import Election
from weave_ipam.core.values.documents import AcceptorState, Ballot
from weave_ipam.core.values.options import Consensus
from weave_ipam.core.values.peers import Peers
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import Genesis

A, B, C, D = (PeerName(bytes([2, 0, 0, 0, 0, number])) for number in (1, 2, 3, 4))


def test_a_voter_that_lost_its_state_keeps_its_promise() -> None:
    """It takes its vote back from its own document before it votes again."""
    election = Election(A, 3, AcceptorState(), random.Random(1))
    election.recover(AcceptorState(Ballot(5, C), Ballot(3, B), Genesis((B,))))

    assert not election.observe(B, AcceptorState(Ballot(4, B), Ballot(4, B), Genesis((B,))), 0.0)
    assert election.state == AcceptorState(Ballot(5, C), Ballot(3, B), Genesis((B,)))


def test_a_proposer_takes_over_the_value_that_may_have_been_chosen() -> None:
    election = Election(C, 3, AcceptorState(), random.Random(1))
    election.observe(A, AcceptorState(Ballot(1, A), Ballot(1, A), Genesis((A, B))), 0.0)
    election.want([A, B], 0.0)
    assert election.propose_if_due(10.0)
    mine = election.state.promised

    election.observe(B, AcceptorState(mine), 11.0)

    assert election.propose_value([A, B], 11.0)
    assert election.state.accepted_value == Genesis((A, B))


def test_more_voters_than_expected_raise_the_quorum() -> None:
    election = Election(A, 2, AcceptorState(), random.Random(1))
    assert election.quorum == 2

    for voter in (B, C, D):
        election.observe(voter, AcceptorState(Ballot(1, B)), 0.0)

    assert (election.known, election.quorum) == (4, 3)


def test_abandoned_proposal_is_replaced_after_a_time() -> None:
    election = Election(A, 2, AcceptorState(), random.Random(1))
    election.want([B], 0.0)
    election.observe(B, AcceptorState(Ballot(7, B)), 0.0)
    assert not election.propose_if_due(0.5)

    assert election.deadline is not None
    assert election.propose_if_due(election.deadline)

    assert election.state.promised == Ballot(8, A)


def test_voter_without_a_range_does_not_count() -> None:
    initial = Initial(
        Prefix.parse("10.0.0.0/24"), A, Consensus(2), AcceptorState(), random.Random(1), []
    )

    refusal = initial.receive(B, AcceptorState(Ballot(1, B)))
    initial.step(0.0, Peers(A, ""), None, has_lost_state=False)

    assert refusal.startswith("Incompatible IP allocation ranges (received: None")
    assert initial.status() == "idle"
