"""The election of the first ring: single-decree Paxos with replicated documents.

Lamport, "Paxos Made Simple" (2001). The state of each voter is one document. Only the voter changes
it, and gossip copies it to all peers. So no message is lost permanently, and a proposal that lacks
votes continues when more voters appear. A proposer repeats its proposal only if another proposer
has overtaken it and then stopped. It waits for a random and growing time, so that two proposers do
not interrupt each other forever.

The caller must guarantee two things. A voter's state is durable before it is published. After a
loss of state, the voter takes it back from its own document (`recover`) before it votes. For the
same reason the votes of departed voters still count.

That document may be lost or old, too. So a voter that has lost its state abstains until it reaches
all voters. If there was a first ring, one of them still knows it, or none does.
"""

from __future__ import annotations

import math
import random
from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from weave_ipam.core.ring.genesis import MAX_SEEDS
from weave_ipam.core.values.documents import AcceptorState, Ballot
from weave_model.peer import PeerName
from weave_model.ring import Genesis

# A number in a document has 64 bits, so there is always room for later rounds. A document with a
# higher round is broken.
MAX_ROUND = 1 << 62
# Peers begin their proposals in the order of their names, with this many seconds between them. A
# proposal reaches all peers of a local network in this time.
TURN_S = 0.1
MAX_TURNS = 20
# A peer waits this long for the proposal of another peer before it makes its own.
PATIENCE_S = 1.0
MAX_PATIENCE_S = 30.0
# A proposal waits this long for more promises than it needs, so that all running peers get a share.
# The time is well below PATIENCE_S, so other peers do not interrupt it.
GATHER_S = 0.5
# A voter that has lost its state must reach all voters for this time. By then it has their newest
# documents.
ATTEND_S = 5.0


class Election:
    """One voter. Whenever a method changes `state`, the caller stores the state, and then publishes
    it."""

    def __init__(self, me: PeerName, peers: int, state: AcceptorState, rng: random.Random) -> None:
        self.state = state
        # Whether this voter must neither vote nor propose.
        self.abstains = False
        self._me = me
        self._expected = peers
        self._majority = peers // 2 + 1
        self._rng = rng
        self._others: dict[PeerName, AcceptorState] = {}
        self._attempts = 0
        self._propose_at: float | None = None
        self._gather_until: float | None = None
        # The number of voters that this one waits for, because it has lost its state.
        self._absent = 0
        # The end of that wait. Infinite while a voter is absent, or before the first `recount`.
        self._resume_at = math.inf

    @property
    def known(self) -> int:
        """The number of known voters, including this peer."""
        return len(self._others) + 1

    @property
    def quorum(self) -> int:
        """The number of votes that decide: a majority of the expected voters, or of the known
        voters if there are more."""
        return max(self._majority, self.known // 2 + 1)

    @property
    def deadline(self) -> float | None:
        """The time at which `recount`, `propose_if_due` or `propose_value` must run. None: they
        need not run before the next input."""
        if self.abstains:
            return None if self._absent else self._resume_at
        moments = [when for when in (self._propose_at, self._gather_until) if when is not None]
        return min(moments, default=None)

    def observe(self, voter: PeerName, state: AcceptorState, now: float) -> bool:
        """Takes the vote of another peer, and votes on its proposal. Returns whether `state` has
        changed."""
        self._others[voter] = state
        changed = self._accept(state) | self._promise(state.promised)
        if changed and self._propose_at is not None:
            self._propose_at = now + self._patience()
        return changed

    def recover(self, state: AcceptorState) -> bool:
        """Takes back a vote that this peer published before it lost its state. Returns whether
        `state` has changed."""
        before = self.state
        if state.accepted is not None and (
            before.accepted is None or state.accepted > before.accepted
        ):
            self.state = AcceptorState(before.promised, state.accepted, state.accepted_value)
        return self._promise(state.promised) | (self.state != before)

    def recount(
        self, votes: Mapping[PeerName, AcceptorState], reachable: Collection[PeerName], now: float
    ) -> Mapping[PeerName, AcceptorState]:
        """Takes new votes after a loss of state, and updates `abstains`. Returns all votes. The
        caller passes them to `observe`, unless this voter abstains."""
        self._others.update(votes)
        present = 1 + sum(voter in reachable for voter in self._others)
        self._absent = max(self._expected, self.known) - present
        self._resume_at = math.inf if self._absent else min(self._resume_at, now + ATTEND_S)
        self.abstains = now < self._resume_at
        return dict(self._others)

    def status(self) -> str:
        """Returns the status of the election, in the words of Weave Net."""
        quorum, known = self.quorum, self.known
        if self.abstains:
            quorum = max(self._expected, self.known)
            known = quorum - self._absent
        return f"awaiting consensus (quorum: {quorum}, known: {known})"

    def want(self, peers: Iterable[PeerName], now: float) -> None:
        """Makes this peer a proposer, because it needs a ring. `peers` are the reachable peers."""
        if self._propose_at is None:
            turn = min(sum(peer < self._me for peer in peers), MAX_TURNS)
            self._propose_at = now + TURN_S * (turn + self._rng.random() / 2 if turn else 0)

    def propose_if_due(self, now: float) -> bool:
        """Begins a new round if it is time. Returns whether `state` has changed.

        It begins none while the newest proposal is from this peer, because that one can still win.
        """
        if self._propose_at is None or now < self._propose_at:
            return False
        self._propose_at = now + self._patience()
        promised = self.state.promised
        if promised is not None and promised.proposer == self._me:
            return False
        self._attempts += 1
        rounds = [state.promised.round for state in self._others.values() if state.promised]
        if promised is not None:
            rounds.append(promised.round)
        self._gather_until = now + GATHER_S
        return self._promise(Ballot(max(rounds, default=0) + 1, self._me))

    def propose_value(self, reachable: Iterable[PeerName], now: float) -> bool:
        """Proposes a value as soon as a quorum has promised to vote. Returns whether `state` has
        changed.

        If some of these voters have accepted a value before, the newest of these values is proposed
        again. Otherwise the value names these voters, and all other known voters that are
        reachable. Until `GATHER_S` is over, the proposal waits for all expected voters.
        """
        if self._gather_until is not None and now >= self._gather_until:
            self._gather_until = None
        ballot = self.state.promised
        if ballot is None or ballot.proposer != self._me or self.state.accepted == ballot:
            return False
        promisers = {
            voter: state for voter, state in self._voters().items() if state.promised == ballot
        }
        if len(promisers) < self.quorum:
            return False
        if self._gather_until is not None and self.known < self._expected:
            return False
        self._gather_until = None
        accepted = [
            (state.accepted, state.accepted_value)
            for state in promisers.values()
            if state.accepted is not None and state.accepted_value is not None
        ]
        if accepted:
            value = max(accepted, key=lambda pair: pair[0])[1]
        else:
            present = self._others.keys() & set(reachable)
            value = Genesis(tuple(sorted({*promisers, *present})[:MAX_SEEDS]))
        self.state = AcceptorState(ballot, ballot, value)
        return True

    def decided(self) -> Genesis | None:
        """Returns the value that a quorum has accepted in one round. None: there is none yet."""
        votes = Counter(
            (state.accepted, state.accepted_value)
            for state in self._voters().values()
            if state.accepted is not None and state.accepted_value is not None
        )
        return next((value for (_, value), count in votes.items() if count >= self.quorum), None)

    def _voters(self) -> dict[PeerName, AcceptorState]:
        return {**self._others, self._me: self.state}

    def _promise(self, ballot: Ballot | None) -> bool:
        if ballot is None or (self.state.promised is not None and ballot <= self.state.promised):
            return False
        self.state = AcceptorState(ballot, self.state.accepted, self.state.accepted_value)
        return True

    def _accept(self, state: AcceptorState) -> bool:
        ballot, value = state.accepted, state.accepted_value
        if ballot is None or value is None:
            return False
        promised, accepted = self.state.promised, self.state.accepted
        if promised is not None and ballot < promised:
            return False
        if accepted is not None and ballot <= accepted:
            return False
        self.state = AcceptorState(ballot, ballot, value)
        return True

    def _patience(self) -> float:
        patience = min(PATIENCE_S * 2.0 ** min(self._attempts, 10), MAX_PATIENCE_S)
        return patience * (1 + self._rng.random())


def acceptor_fault(state: AcceptorState) -> str | None:
    """Returns the reason why a vote is not valid. None: it is valid."""
    if (state.accepted is None) != (state.accepted_value is None):
        return "a ballot was accepted without a value, or a value without a ballot"
    if state.accepted is not None and (state.promised is None or state.accepted > state.promised):
        return "the accepted ballot is greater than the promised one"
    for ballot in (state.promised, state.accepted):
        if ballot is not None and not 0 < ballot.round < MAX_ROUND:
            return f"round {ballot.round} is out of bounds"
    if state.accepted_value is not None and len(state.accepted_value.seeds) > MAX_SEEDS:
        return f"{len(state.accepted_value.seeds)} seeds: the limit is {MAX_SEEDS}"
    return None
