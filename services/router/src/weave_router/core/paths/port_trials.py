"""Finds out which UDP ports pass between this node and a peer. No I/O, no clock.

In each round of a trial, the router sends one datagram to the usual port and one to the spare port.
The router of the peer answers to the same port. So an answer proves both directions, and no packet
of a pod has to take a port that may be blocked (docs/adr/0020).
"""

from __future__ import annotations

import enum
import random
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.rules.closed_ports import ALL_PORTS, SPARE_PORT
from weave_router.core.rules.spare_port import TRIAL_MARK

# A finding needs this many rounds in a row with the same result. They must end before the prober
# calls the path down, which is 2.25 s after its first lost probe.
ROUNDS = 3
ROUND_S = 0.3
# The pause between rounds while they confirm the finding.
REST_S = 4.0
# Rounds of one node per second, without a finding and with one. They apply above 30 and 80 peers.
_RATE, _REST_RATE = 100.0, 20.0
_TOKEN_BYTES = 8
_LENGTH = len(TRIAL_MARK) + 3 + _TOKEN_BYTES


class Finding(enum.Enum):
    """Where a peer answers."""

    USUAL = "usual"
    ONLY_SPARE = "only spare"
    # Its router may be down, while its kernel still carries packets.
    NOWHERE = "nowhere"


class Aim(NamedTuple):
    """The underlay address of a peer, and the usual port of its packets."""

    address: Prefix
    port: int


class Datagram(NamedTuple):
    """A question or an answer. `address` is that of the other node, `port` the tested one."""

    address: Prefix
    port: int
    token: bytes
    is_answer: bool = False

    @property
    def payload(self) -> bytes:
        """The mark, 1 for an answer or 0, two bytes with the port, and the token."""
        return TRIAL_MARK + bytes([self.is_answer]) + self.port.to_bytes(2, "big") + self.token

    @classmethod
    def parse(cls, payload: bytes, sender: Prefix) -> Datagram | None:
        """None: it is no datagram of a trial. A later release may append bytes."""
        if len(payload) < _LENGTH or not payload.startswith(TRIAL_MARK):
            return None
        body = payload[len(TRIAL_MARK) : _LENGTH]
        kind, port = body[0], int.from_bytes(body[1:3], "big")
        if kind > 1 or port not in ALL_PORTS:
            return None
        return cls(sender, port, body[3:], bool(kind))


@dataclass(slots=True)
class _Trial:
    aim: Aim
    token: bytes
    next_at: float
    finding: Finding | None = None
    # The ports that have answered since the last result. A late answer counts for the next round.
    heard: set[int] = field(default_factory=set)
    is_waiting: bool = False
    results: tuple[Finding, ...] = ()

    @property
    def is_undecided(self) -> bool:
        """Whether its rounds follow each other without a rest."""
        return self.results != (self.finding,) * ROUNDS

    def step(self, now: float, round_s: float, rest_s: float) -> list[Datagram]:
        """Ends the current round, and begins the next one unless the finding is confirmed."""
        if self.is_waiting and self._is_confirmed():
            self.is_waiting, self.next_at = False, now + rest_s
            return []
        self.is_waiting, self.next_at = True, now + round_s
        return [Datagram(self.aim.address, p, self.token) for p in (self.aim.port, SPARE_PORT)]

    def _is_confirmed(self) -> bool:
        result = Finding.ONLY_SPARE if SPARE_PORT in self.heard else Finding.NOWHERE
        if self.aim.port in self.heard:
            result = Finding.USUAL
        self.heard.clear()
        self.results = (*self.results, result)[-ROUNDS:]
        if self.results != (result,) * ROUNDS:
            return False
        self.finding = result
        return True


class PortTrials:
    """The trials of any number of peers. Times are seconds of a monotonic clock."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._trials: dict[PeerName, _Trial] = {}
        self._by_token: dict[bytes, _Trial] = {}

    def follow(self, aims: Mapping[PeerName, Aim], now: float) -> None:
        """Tries exactly these peers from now on. Another aim begins another trial."""
        kept = {peer: each for peer, each in self._trials.items() if aims.get(peer) == each.aim}
        for number, peer in enumerate(sorted(aims.keys() - kept.keys())):
            token = self._rng.randbytes(_TOKEN_BYTES)
            kept[peer] = _Trial(aims[peer], token, now + number / _RATE)
        self._trials = kept
        self._by_token = {each.token: each for each in kept.values()}

    def due(self, now: float) -> list[Datagram]:
        """The questions to send now. Before this, all answers must go to `answered`."""
        busy = sum(each.is_undecided for each in self._trials.values())
        round_s, rest_s = max(ROUND_S, busy / _RATE), max(REST_S, len(self._trials) / _REST_RATE)
        ready = (each for each in self._trials.values() if each.next_at <= now)
        return [datagram for each in ready for datagram in each.step(now, round_s, rest_s)]

    def next_at(self) -> float | None:
        """When `due` has work again. None: never."""
        return min((each.next_at for each in self._trials.values()), default=None)

    def answered(self, answer: Datagram) -> None:
        """Takes an answer. Unknown tokens are ignored."""
        trial = self._by_token.get(answer.token)
        if trial is not None:
            trial.heard.add(answer.port)

    def findings(self) -> dict[PeerName, Finding]:
        """The findings of the trials that have one."""
        return {peer: each.finding for peer, each in self._trials.items() if each.finding}
