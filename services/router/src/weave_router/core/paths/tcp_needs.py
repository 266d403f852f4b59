"""Decides when to ask gossip for a TCP path to a peer that UDP does not reach. No I/O, no clock."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from math import inf

from weave_model.peer import PeerName
from weave_router.core.paths.effects import FindTcpPath
from weave_router.core.paths.own_encryption import OwnEncryption
from weave_router.core.paths.port_choice import PortChoice
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.peer_path import Path
from weave_router.core.planner.underlay_search import TcpPath

# A broken TCP path gets its successor before WireGuard looks for the peer over UDP again.
_PERIOD_S = 3.5
# How long WireGuard needs to try all UDP ports of a peer that was offline.
_SEARCH_S = 20.0
# How long the node with the higher name waits for a TCP path of the other one.
_TURN_S = 3.0
_UNKNOWN, _TUNNEL = Verdict(), Path()


@dataclass(slots=True)
class _Need:
    """A device reaches a peer over TCP, or not at all."""

    path: TcpPath | None = None
    # Infinite while a question is open.
    ask_at: float = -inf
    udp_until: float = -inf
    lost_at: float = inf


@dataclass(frozen=True, slots=True)
class Situation:
    """What the present decision has found."""

    name: PeerName
    present: frozenset[PeerName]
    verdicts: Mapping[PeerName, Verdict]
    routes: Mapping[PeerName, Path]
    ports: PortChoice


class TcpNeeds:
    """The TCP paths of all WireGuard devices, by peer and round of the key."""

    def __init__(self) -> None:
        self._needs: dict[tuple[PeerName, int], _Need] = {}
        # Whether a TCP path is in use or wanted, as of the last `ask`.
        self.is_busy = False

    def path(self, name: PeerName, round_: int) -> TcpPath | None:
        """The path that the device of this round should use."""
        need = self._needs.get((name, round_))
        return need.path if need else None

    def found(self, asked: FindTcpPath, path: TcpPath | None, now: float) -> bool:
        """Takes gossip's answer. Returns whether the path has changed."""
        if (need := self._needs.get((asked.peer, asked.round))) is None:
            return False
        before, need.path, need.ask_at = need.path, path, now + _PERIOD_S
        return path != before

    def ask(self, own: OwnEncryption, at: Situation, now: float) -> list[FindTcpPath]:
        """The questions that are due."""
        known, self._needs, self.is_busy = self._needs, {}, False
        questions = []
        for round_ in own.progress.rounds:
            found, keys = own.device(round_)
            for name, key in keys.items():
                if key not in found.by_tcp and key not in found.unreached:
                    continue
                need = self._needs[name, round_] = known.get((name, round_)) or _Need()
                is_present, relay = name in at.present, at.routes.get(name, _TUNNEL).via
                is_lost = key in found.unreached or at.verdicts.get(name, _UNKNOWN).is_silent
                need.lost_at = min(need.lost_at, now) if is_lost else inf
                need.udp_until = min(need.udp_until, now + _SEARCH_S) if is_present else inf
                # A relay carries more than a TCP path, unless a TCP path leads to it.
                has_better = now < need.udp_until or (relay and not own.takes_tcp(relay))
                if not is_present or (has_better and key not in found.by_tcp):
                    need.path = None
                    continue
                self.is_busy = True
                if now >= need.ask_at:
                    need.ask_at = inf
                    # WireGuard follows each packet to its path. With two paths it would never
                    # settle, so the nodes take turns.
                    waits = now < need.lost_at + (0 if at.name < name else _TURN_S)
                    udp = name in at.ports.udp_open, name in at.ports.udp_blocked
                    questions.append(FindTcpPath(name, round_, waits, *udp))
        return questions
