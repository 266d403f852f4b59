"""Chooses between the usual port and the spare port, from the findings of trials. No I/O, no clock.

Unencrypted packets take the port in the peer's forwarding entry, so one entry decides.

WireGuard follows a peer to the port that its packets come from. Under load, packets on their way
would undo each change of the port at once. So for the way back, a rule shows WireGuard the usual
port as the source of all packets of a `reopened` peer.

Packets leave a TCP path if the trials found all ports blocked, and later find an open one. If they
passed from the start, a firewall drops WireGuard by its content. Then packets stay on TCP.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.paths.port_trials import Aim, Finding
from weave_router.core.rules.closed_ports import TUNNEL_PORT

# How long the rule stays. In this time a packet of the peer arrives, and the next probe takes the
# peer along.
RETURN_S = 6.0
# A firewall may pass trials and drop WireGuard. Each return loses packets then, so the pause before
# the next one doubles. It begins again when a trial finds the port blocked.
FIRST_PAUSE_S = 10.0
MAX_PAUSE_S = 3600.0
# The same for the way back from TCP. If it fails, packets are lost for half a minute.
FIRST_TCP_PAUSE_S = 300.0


class Way(NamedTuple):
    """How packets reach a peer that has a trial."""

    aim: Aim
    is_on_spare: bool
    # The probes of the tunnel get no answer.
    is_down: bool = False
    is_by_tcp: bool = False


@dataclass(frozen=True, slots=True)
class PortChoice:
    """What the kernel should do about ports."""

    # Unencrypted packets to these peers take the spare port.
    spare: frozenset[PeerName] = frozenset()
    # Usual ports that are blocked, while the spare port at the same address is open.
    blocked: Mapping[PeerName, Aim] = field(default_factory=dict)
    # The addresses of peers for which WireGuard returns to the usual port.
    reopened: frozenset[Prefix] = frozenset()
    # Packets to these peers take TCP, but a UDP port has opened since.
    udp_open: frozenset[PeerName] = frozenset()
    # Packets to these peers take TCP, and trials still find all UDP ports blocked.
    udp_blocked: frozenset[PeerName] = frozenset()


class _Return(NamedTuple):
    address: Prefix
    until: float
    pause_s: float


class _Departure(NamedTuple):
    at: float
    pause_s: float


class PortChooser:
    """Remembers the returns of WireGuard. Times are seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._returns: dict[PeerName, _Return] = {}
        # The first finding of each peer since its packets take TCP.
        self._first_by_tcp: dict[PeerName, Finding] = {}
        # When packets to each peer left TCP last, and the peers for which they are leaving now.
        self._departures: dict[PeerName, _Departure] = {}
        self._leaving: frozenset[PeerName] = frozenset()

    def choose(
        self,
        ways: Mapping[PeerName, Way],
        findings: Mapping[PeerName, Finding],
        spare: frozenset[PeerName],
        now: float,
    ) -> PortChoice:
        """The next choice. `spare`: that of the last one. A peer without a finding stays as it is.

        While the result has `reopened` addresses, it also changes with time alone.
        """
        moved, blocked = set(spare), {}
        for peer, finding in findings.items():
            way = ways[peer]
            if finding is Finding.ONLY_SPARE:
                moved.add(peer)
                blocked[peer] = way.aim
                self._returns.pop(peer, None)
            elif finding is Finding.USUAL or way.is_down:
                moved.discard(peer)
            if finding is Finding.USUAL and way.is_on_spare and way.aim.port != TUNNEL_PORT:
                self._return(peer, way.aim.address, now)
        self._returns = {p: r for p, r in self._returns.items() if now < r.until + 2 * MAX_PAUSE_S}
        reopened = (each.address for each in self._returns.values() if now < each.until)
        by_tcp = {peer: finding for peer, finding in findings.items() if ways[peer].is_by_tcp}
        self._leave_tcp(by_tcp, now)
        closed = frozenset(peer for peer, each in by_tcp.items() if each is Finding.NOWHERE)
        return PortChoice(frozenset(moved), blocked, frozenset(reopened), self._leaving, closed)

    def _leave_tcp(self, findings: Mapping[PeerName, Finding], now: float) -> None:
        first = self._first_by_tcp = {p: self._first_by_tcp.get(p, f) for p, f in findings.items()}
        closed = (peer for peer, finding in first.items() if finding is Finding.NOWHERE)
        opened = (peer for peer in closed if findings[peer] is not Finding.NOWHERE)
        self._leaving = frozenset(p for p in opened if p in self._leaving or self._depart(p, now))
        kept = self._departures.items()
        self._departures = {p: each for p, each in kept if now < each.at + 2 * MAX_PAUSE_S}

    def _depart(self, peer: PeerName, now: float) -> bool:
        """Returns False while the pause after the last departure lasts."""
        last = self._departures.get(peer)
        if last is not None and now < last.at + last.pause_s:
            return False
        pause_s = FIRST_TCP_PAUSE_S if last is None else min(2 * last.pause_s, MAX_PAUSE_S)
        self._departures[peer] = _Departure(now, pause_s)
        return True

    def _return(self, peer: PeerName, address: Prefix, now: float) -> None:
        last = self._returns.get(peer)
        if last is None:
            pause_s = FIRST_PAUSE_S
        elif now >= last.until + last.pause_s:
            pause_s = min(2 * last.pause_s, MAX_PAUSE_S)
        else:
            return
        self._returns[peer] = _Return(address, now + RETURN_S, pause_s)
