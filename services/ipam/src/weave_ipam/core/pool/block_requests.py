"""Requests for blocks of other peers: one at a time for each prefix."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from weave_ipam.core.values.documents import SpaceDenied
from weave_model.peer import PeerName
from weave_model.prefix import Prefix

# A donor needs one round trip and one write to its disk. If it does not answer within this time,
# this peer asks the next donor.
ANSWER_S = 2.0
# If no donor grants a block, this peer waits for this time and some jitter. Then it asks all of
# them again.
ROUND_S = 5.0
# Documents arrive one by one. The first one may be that of a peer with few addresses.
HEAR_S = 0.5


@dataclass(frozen=True, slots=True)
class Donors:
    """The peers that may have free addresses inside a prefix."""

    # Reachable peers. The first one probably has the most free addresses.
    ready: tuple[PeerName, ...] = ()
    # Whether each address has an owner, and all owners are reachable.
    complete: bool = False
    # Whether documents may be missing that show a better donor.
    is_partial: bool = False


@dataclass(slots=True)
class Want:
    """A prefix in which this peer needs a block, and the progress of its requests.

    A round ends when each donor was asked once.
    """

    asked: PeerName | None = None
    until: float = 0.0
    refused: dict[PeerName, str] = field(default_factory=dict)
    silent: set[PeerName] = field(default_factory=set)
    # Whether the owner can grant the requested address later, after its quarantine.
    is_quarantined: bool = False
    # Whether the round is over. Then `until` is the time of the next round.
    over: bool = False
    # Whether all owners have refused. Then no peer has a free address.
    exhausted: bool = False
    # The number of rounds without a grant.
    rounds: int = 0
    # The first request waits at most until this time for more documents.
    hears_until: float | None = None

    @property
    def has_failed(self) -> bool:
        """Whether callers should stop waiting. If owners did not answer, they get a second
        round."""
        return self.exhausted or self.rounds > 1

    def refuse(self, source: PeerName, answer: SpaceDenied) -> None:
        """The donor has refused."""
        self.refused[source] = answer.reason
        self.is_quarantined = answer.quarantined
        self.asked = None

    def supply(self) -> None:
        """The donor has granted a block, and can be asked for more."""
        self.asked, self.over, self.exhausted = None, False, False

    def expire(self, donors: Donors, now: float) -> None:
        """Notes that the donor has not answered in time. Begins the next round if it is due."""
        if self.asked is not None and (now >= self.until or self.asked not in donors.ready):
            self.silent.add(self.asked)
            self.asked = None
        elif self.over and now >= self.until:
            self.over = False
            self.refused.clear()
            self.silent.clear()

    def choose(self, donors: Donors, now: float, pause_s: float) -> PeerName | None:
        """Selects the next donor to ask, and returns it. None: all donors were asked, so the round
        is over."""
        tried = self.refused.keys() | self.silent
        peer = next((peer for peer in donors.ready if peer not in tried), None)
        if peer is not None:
            self.asked, self.until, self.over, self.exhausted = peer, now + ANSWER_S, False, False
        elif not self.over:
            self.over, self.until = True, now + pause_s
            self.rounds += 1
            self.exhausted = donors.complete and not self.silent
        return peer


class BlockRequests:
    """All prefixes of one family in which this peer needs blocks of other peers."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._wants: dict[Prefix, Want] = {}
        # Whether callers should stop waiting for a prefix, and did not know that before.
        self._has_new_failure = False

    @property
    def exhausted(self) -> frozenset[Prefix]:
        """The prefixes in which no peer has a free address."""
        return frozenset(prefix for prefix, want in self._wants.items() if want.exhausted)

    @property
    def is_idle(self) -> bool:
        """Whether this peer needs no blocks."""
        return not self._wants

    @property
    def deadline(self) -> float | None:
        """The latest time of the next call of `ask`. None: no call is needed."""
        return min([want.until for want in self._wants.values()]) if self._wants else None

    def want(self, prefixes: Iterable[Prefix]) -> None:
        """Replaces the prefixes in which this peer needs blocks. A prefix that stays keeps its
        progress."""
        self._wants = {prefix: self._wants.get(prefix) or Want() for prefix in prefixes}

    def refuse(self, source: PeerName, answer: SpaceDenied) -> bool:
        """A donor has refused. Returns whether this peer was waiting for its answer."""
        want = self._wants.get(answer.within)
        if want is None or want.asked != source:
            return False
        want.refuse(source, answer)
        return True

    def supply(self, gained: Iterable[Prefix]) -> None:
        """This peer has new blocks. Their donors have answered with them, and can be asked for
        more."""
        for prefix in gained:
            for within, want in self._wants.items():
                if within.overlaps(prefix):
                    want.supply()

    def refusal(self, prefix: Prefix) -> str | None:
        """Returns the reasons of the donors if no peer has a free address inside `prefix`. None: an
        address may still be free."""
        want = self._wants.get(prefix)
        if want is None or not want.exhausted:
            return None
        return "; ".join(sorted(set(want.refused.values())))

    def is_quarantined(self, prefix: Prefix) -> bool:
        """Returns whether `prefix` is a quarantined address that its owner can grant later."""
        want = self._wants.get(prefix)
        return want is not None and want.is_quarantined

    def has_failed(self, prefix: Prefix) -> bool:
        """Returns whether callers should stop waiting for an address inside `prefix`."""
        want = self._wants.get(prefix)
        return want is not None and want.has_failed

    def take_failure(self) -> bool:
        """Returns whether callers should stop waiting for another prefix since the last call."""
        has_failed, self._has_new_failure = self._has_new_failure, False
        return has_failed

    def ask(self, donors: Callable[[Prefix], Donors], now: float) -> list[tuple[PeerName, Prefix]]:
        """Returns the requests that this peer must send now: for each one the donor and the
        prefix."""
        requests: list[tuple[PeerName, Prefix]] = []
        for prefix, want in self._wants.items():
            found = donors(prefix)
            if want.hears_until is None:
                want.hears_until = want.until = now + HEAR_S
            if found.is_partial and now < want.hears_until:
                continue
            want.expire(found, now)
            if want.asked is None:
                had_failed = want.has_failed
                peer = want.choose(found, now, ROUND_S * (1 + self._rng.random() / 2))
                self._has_new_failure |= want.has_failed and not had_failed
                if peer is not None:
                    requests.append((peer, prefix))
        return requests
