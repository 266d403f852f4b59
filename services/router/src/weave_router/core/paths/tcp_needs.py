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

# The longest pause between two questions about a peer. A broken TCP path gets its successor before
# WireGuard looks for the peer over UDP again.
_PERIOD_S = 3.5
# The pause while a path is in use. It is just below the time between two decisions.
_CHECK_S = 0.9
# The pause after such a path has ended: at least this, and this share of the time since then.
_RETRY_S, _RETRY_SHARE = 0.2, 0.05
# All peers dial a node that has restarted, and its gossip begins 20 handshakes a second.
_PER_PEER_S = 0.05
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
    # Packets have taken TCP, and UDP has not answered since.
    was_used: bool = False
    # Since when gossip has no path any more, although the peer is present.
    ended_at: float = inf

    def pause_s(self, now: float) -> float:
        """The time from an answer to the next question."""
        if self.ended_at <= now:
            return max(_RETRY_S, _RETRY_SHARE * (now - self.ended_at))
        return _CHECK_S if self.path and not self.path.is_udp_open else _PERIOD_S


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
        # When the next attempt to replace an ended path is due, as of the last `ask`.
        self.retry_at = inf

    def path(self, name: PeerName, round_: int) -> TcpPath | None:
        """The path that the device of this round should use."""
        need = self._needs.get((name, round_))
        return need.path if need else None

    def found(self, asked: FindTcpPath, path: TcpPath | None, now: float) -> bool:
        """Takes gossip's answer. Returns whether `ask` and `path` must be called again."""
        if (need := self._needs.get((asked.peer, asked.round))) is None:
            return False
        before, need.path = need.path, path
        has_ended = need.was_used and path is None
        need.ended_at = min(need.ended_at, now) if has_ended else inf
        pause_s = min(max(need.pause_s(now), len(self._needs) * _PER_PEER_S), _PERIOD_S)
        need.ask_at = now if has_ended and asked.only_existing else now + pause_s
        return has_ended or path != before

    def ask(self, own: OwnEncryption, at: Situation, now: float) -> list[FindTcpPath]:
        """The questions that are due."""
        known, self._needs, self.is_busy = self._needs, {}, False
        self.retry_at = inf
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
                need.was_used |= key in found.by_tcp
                hopes_for_udp = now < need.udp_until and not need.was_used
                # A relay carries more than a TCP path, unless a TCP path leads to it.
                has_better = hopes_for_udp or (relay and not own.takes_tcp(relay))
                if not is_present or (has_better and key not in found.by_tcp):
                    need.path, need.ended_at = None, inf
                    continue
                self.is_busy = True
                if now >= need.ask_at:
                    need.ask_at = inf
                    # WireGuard follows each packet to its path. With two paths it would never
                    # settle, so the nodes take turns. After a restart, only one of them may be
                    # ready to dial.
                    turn_at = need.lost_at + (0 if at.name < name else _TURN_S)
                    waits = now < min(turn_at, need.ended_at)
                    udp = name in at.ports.udp_open, name in at.ports.udp_blocked
                    questions.append(FindTcpPath(name, round_, waits, *udp))
                elif need.ended_at <= now:
                    self.retry_at = min(self.retry_at, need.ask_at)
        return questions
