"""How one family gets its first ring: by an election, from a given list, from other peers, or from
Coordination.

Each node can write the record in Coordination, and a node may bring the ring of a former
installation. So a peer whose pods may depend on its ring leaves it only if the record and most
reachable peers name another one. While the two disagree, routes stay and no address is allocated.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Collection
from dataclasses import replace

from weave_ipam.core.ring.genesis import standing
from weave_ipam.core.ring.limits import incompatible
from weave_ipam.core.ring.paxos import Election
from weave_ipam.core.values.documents import TOPIC_PAXOS, AcceptorState, family_key
from weave_ipam.core.values.effects import Effect, Persist, ProposeGenesis, Publish
from weave_ipam.core.values.options import Agreed, Consensus, InitMode, Observer, Seeded
from weave_ipam.core.values.peers import Peers
from weave_ipam.core.values.records import AcceptorRecord, GenesisRecord
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import Genesis

# The interval between two questions to Coordination while it does not answer.
ASK_AGAIN_S = 5.0
# Coordination may have lost the first ring. A new peer asks so often before it proposes one.
# During this time it gets the ring from the documents of other peers. A jump of the clock could end
# one long wait at once.
LOOKS = 3
LOOK_AGAIN_S = 1.0
# A peer that it does not reach may have the ring. Then it asks so often that this peer has time to
# write the record again.
PATIENT_LOOKS = 30
# Coordination may also lose the first ring later. A new peer that reaches no other peer would then
# create a second ring. So the peers write the first ring again. On average, one of them looks after
# this time.
CHECK_S = 10.0
# The document of each peer repeats all seeds, so their memory would grow with the square of the
# peers. The others ask the seeds for blocks.
PROPOSED_SEEDS = 32
EXPECTED = "no peer has sent the ring"


class Initial:
    """The search for the first ring of one family. `hint` is the result."""

    def __init__(
        self,
        universe: Prefix,
        me: PeerName,
        mode: InitMode,
        acceptor: AcceptorState,
        rng: random.Random,
        effects: list[Effect],
    ) -> None:
        self.mode = mode
        self.is_wanted = False
        # The voters that have another range, each with a text for the operator.
        self.rejected: dict[PeerName, str] = {}
        # Some nodes on which pods of this installation run. Then a ring exists, and only documents
        # can tell it. A wrong one from Coordination, or a new one, would replace it.
        self.expected_from: tuple[str, ...] = ()
        # Whether pods may depend on the ring of this peer. After a boot none does, until
        # Coordination has confirmed that ring.
        self.is_in_use = True
        # Whether another ring has as many reachable peers, or is the one in Coordination.
        self.is_contested = False
        self._is_outnumbered = False
        self._universe = universe
        self._me = me
        self._rng = rng
        self._effects = effects
        self._agreed: Genesis | None = None
        self._stored: Genesis | None = None
        self._proposed: Genesis | None = None
        self._ask_at: float | None = None
        self._looks = 0
        self._election: Election | None = None
        # Votes wait here until gossip has delivered all votes. They include one of this peer from
        # before a restart.
        self._ballots: dict[PeerName, AcceptorState] = {}
        if isinstance(mode, Consensus):
            self._election = Election(me, mode.peers, acceptor, rng)
            if acceptor.promised is not None:
                self._publish()

    def choose(
        self, named: Collection[Genesis], own: Genesis | None, users: Counter[Genesis]
    ) -> Genesis | None:
        """Returns the first ring that counts, and sets `is_contested`. None: none is known.

        Documents have `named` these rings, and that of this peer names `own`. If there are several,
        `users` counts the reachable peers of each, including this one.
        """
        if not self.is_recorded:
            return standing(named) or self.hint
        pinned = self.pinned(named)
        if own is None or own not in named:
            most = max(users.values(), default=0)
            chosen = pinned or standing(g for g in named if users[g] == most) or self.hint
        elif pinned is not None and (not self.is_in_use or users[pinned] > users[own]):
            chosen = pinned
        else:
            chosen = own
        self.is_in_use |= own is not None and own == pinned
        ours = users[chosen] if chosen is not None else 0
        rival = max((count for each, count in users.items() if each != chosen), default=0)
        self._is_outnumbered = rival > ours
        self.is_contested = pinned not in (None, chosen) or rival >= max(ours, 1)
        return chosen

    def pinned(self, named: Collection[Genesis]) -> Genesis | None:
        """Returns the first ring in Coordination. None: there is none, or documents have `named`
        only others."""
        return None if self.is_doubtful(named) else self._agreed

    def is_doubtful(self, named: Collection[Genesis]) -> bool:
        """Returns whether the documents name only other first rings than Coordination.

        Each node can write that record, and a false one must not take the routes of all pods away.
        But the documents may as well be those of a former installation.
        """
        return bool(named) and self._agreed not in (None, self._proposed, *named)

    @property
    def hint(self) -> Genesis | None:
        """The first ring that counts if no ring document names one. None: it is not known yet."""
        if isinstance(self.mode, Seeded):
            return self.mode.genesis
        if self._election is not None:
            return self._election.decided()
        return self._agreed or self._stored

    def contradicts(self, genesis: Genesis) -> Genesis | None:
        """Returns the configured seeds if the current ring has others. None: it has the same, or
        none are configured."""
        if isinstance(self.mode, Seeded) and self.mode.genesis != genesis:
            return self.mode.genesis
        return None

    @property
    def is_observer(self) -> bool:
        """Whether only other peers can create the first ring."""
        return isinstance(self.mode, Observer)

    @property
    def deadline(self) -> float | None:
        """The time at which `step` must run. None: it need not run before the next input."""
        return self._election.deadline if self._election is not None else self._ask_at

    def remember(self, genesis: Genesis | None) -> None:
        """Takes the first ring that Coordination had before the restart. Without it, a peer that
        has no document would create a second ring when Coordination loses its records."""
        if self.is_recorded:
            self._stored = genesis

    def agree(self, genesis: Genesis) -> bool:
        """Takes the first ring that Coordination has. Returns whether it is new."""
        changed = isinstance(self.mode, Agreed) and self._agreed != genesis
        if changed:
            self._agreed = genesis
        if genesis != self._proposed:
            # Another peer was faster. If this proposal appears later, it is a false record.
            self._proposed = None
        if changed and genesis != self._stored:
            self._stored = genesis
            self._effects.append(Persist((GenesisRecord(self._universe, genesis),)))
        return changed

    def receive(self, voter: PeerName, state: AcceptorState) -> str:
        """Takes the vote of a peer, which may be an older one of this peer.

        Returns the reason why the vote does not count, or an empty text. A vote for another range
        never counts. Otherwise two majorities could create two rings.
        """
        if state.universe != self._universe:
            if voter == self._me:
                return ""
            self.rejected[voter] = incompatible(state.universe, self._universe)
            return self.rejected[voter]
        self.rejected.pop(voter, None)
        self._ballots[voter] = state
        return ""

    def forget(self, voter: PeerName) -> None:
        """The voter has departed. Its vote still counts."""
        self.rejected.pop(voter, None)

    def want(self) -> None:
        """A request or another peer needs a ring."""
        self.is_wanted = True

    @property
    def is_recorded(self) -> bool:
        """Whether Coordination keeps the first ring."""
        return isinstance(self.mode, Agreed)

    def check_soon(self, now: float) -> None:
        """No ring document exists that could tell a new peer the first ring. So this peer must
        write a lost record again before that peer proposes another ring."""
        if self.is_recorded and self._agreed is not None and self._ask_at is not None:
            self._ask_at = min(self._ask_at, now + LOOK_AGAIN_S)

    def must_check(self, now: float) -> bool:
        """Returns whether `step` must run although this peer has a ring. It asks whether
        Coordination has the first ring, too."""
        return self.is_recorded and (self._ask_at is None or now >= self._ask_at)

    def step(
        self, now: float, peers: Peers, known: Genesis | None, *, has_lost_state: bool
    ) -> bool:
        """Continues the election, or asks Coordination. Returns whether `hint` may have changed.

        The caller must have all documents. `known` is the first ring that they name, or None.
        """
        if self._election is not None:
            return self._vote(self._election, now, peers.reachable, has_lost_state=has_lost_state)
        if self.is_recorded and (self.is_wanted or known is not None):
            self._ask(now, peers, known)
        else:
            self._ask_at = None
        return False

    def status(self) -> str:
        """Returns the status of a peer without a ring, in the words of Weave Net."""
        if self._election is not None and (self.is_wanted or self._election.known > 1):
            return self._election.status()
        if self.is_recorded and self.expected_from:
            return f"{EXPECTED}, but pods run on {', '.join(self.expected_from)}"
        return "priming" if self.is_wanted else "idle"

    def _ask(self, now: float, peers: Peers, known: Genesis | None) -> None:
        if self._ask_at is not None and now < self._ask_at:
            return
        proposed, reachable = known, peers.reachable
        self._ask_at = now + ASK_AGAIN_S
        if self._agreed is not None:
            # The more peers there are, the less often each of them asks.
            self._ask_at = now + CHECK_S * (1 + len(reachable)) * (0.5 + self._rng.random())
        elif known is None and self.expected_from:
            return
        elif known is None and self._looks < (PATIENT_LOOKS if peers.misses_one else LOOKS):
            self._looks += 1
            self._ask_at = now + LOOK_AGAIN_S
        elif known is None:
            proposed = Genesis(tuple(sorted({self._me, *reachable})[:PROPOSED_SEEDS]))
            self._proposed = proposed
        elif not self.is_in_use and self._looks < (PATIENT_LOOKS if self.is_contested else LOOKS):
            # This peer may have missed an uninstall, so the others get time to write their ring.
            proposed = None
            self._looks += 1
            self._ask_at = now + LOOK_AGAIN_S
        if self._is_outnumbered:
            proposed = None
        self._effects.append(ProposeGenesis(self._universe.family, proposed))

    def _vote(
        self,
        election: Election,
        now: float,
        reachable: Collection[PeerName],
        *,
        has_lost_state: bool,
    ) -> bool:
        before = election.state, election.abstains
        ballots, self._ballots = self._ballots, {}
        own = ballots.pop(self._me, None)
        if own is not None:
            election.recover(own)
        # A voter without a promise has lost its state, and waits for the documents of all voters.
        self.is_wanted |= any(state.promised is None for state in ballots.values())
        votes = election.recount(ballots, reachable, now) if has_lost_state else ballots
        if not election.abstains:
            for voter, state in votes.items():
                election.observe(voter, state, now)
            if self.is_wanted:
                election.want(reachable, now)
                election.propose_if_due(now)
            election.propose_value(reachable, now)
        has_changed = (election.state, election.abstains) != before
        if has_changed:
            self._effects.append(Persist((AcceptorRecord(self._universe.family, election.state),)))
            self._publish()
        return bool(ballots) or has_changed

    def _publish(self) -> None:
        assert self._election is not None
        state = replace(self._election.state, universe=self._universe)
        self._effects.append(Publish(TOPIC_PAXOS, family_key(self._universe.family), state))
