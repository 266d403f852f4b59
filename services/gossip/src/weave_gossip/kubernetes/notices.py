"""Decides what to report to the operator. Has no I/O; the caller passes the time.

It reports only changes: when a fault has lasted for a while, and when it is over.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from weave_model.footprint import FOOTPRINT
from weave_model.peer import PeerName
from weave_model.prefix import Prefix

# Longer than a rolling update of a node takes.
NOT_READY_FOR_S = 30.0
UNREACHED_FOR_S = 60.0
PROBLEM_FOR_S = 30.0
PROBLEM_PAUSE_S = 600.0
# How many names one text contains.
_NAMES = 5


@dataclass(frozen=True, slots=True)
class Notice:
    """The content of an Event. All agents use the same `key` for what all of them see."""

    reason: str
    message: str
    is_warning: bool = False
    key: str = ""


@dataclass(frozen=True, slots=True)
class Sight:
    """The current state.

    `why_not_ready`: why an ADD would fail here, or empty. `unreached`: Nodes with a working network
    that no mesh link leads to, each with the last error. `departed`: peers and the names of their
    Nodes. `problems`: those of the router that do not stop all pods.
    """

    why_not_ready: str
    unreached: Mapping[str, str] = field(default_factory=dict)
    departed: Mapping[PeerName, str] = field(default_factory=dict)
    problems: Sequence[str] = ()


class Notices:
    """Remembers what was reported."""

    def __init__(self, trusted_subnets: Sequence[Prefix] = ()) -> None:
        self._untold_subnets = trusted_subnets
        self._was_ready = False
        self._not_ready_since: float | None = None
        self._told_not_ready = False
        self._unreached_since: dict[str, float] = {}
        self._told_unreached: frozenset[str] = frozenset()
        self._problems_due: float | None = None
        self._quiet_until = 0.0
        self._told_problems: frozenset[str] = frozenset()
        # None until the first look. Other agents have reported what was before that.
        self._told_departed: frozenset[PeerName] | None = None

    def look(self, sight: Sight, now: float) -> list[Notice]:
        """The notices to report now."""
        return [
            *self._readiness(sight.why_not_ready, now),
            *self._reach(sight.unreached, now),
            *self._departures(sight.departed),
            *self._problems(sight.problems, now),
            *self._trust(),
        ]

    def _problems(self, problems: Sequence[str], now: float) -> list[Notice]:
        """The text of a problem may name peers, and change with each of them on all nodes. So there
        is a pause after each notice."""
        if not problems:
            self._told_problems, self._problems_due = frozenset(), None
            return []
        if self._problems_due is None:
            self._problems_due = max(now + PROBLEM_FOR_S, self._quiet_until)
        if now < self._problems_due or self._told_problems.issuperset(problems):
            return []
        self._told_problems = frozenset(problems)
        self._problems_due = self._quiet_until = now + PROBLEM_PAUSE_S
        text = f"The router reports: {'. '.join(problems[:_NAMES])}"
        return [Notice("WeaveDataPathProblem", text, is_warning=True)]

    def _trust(self) -> list[Notice]:
        subnets, self._untold_subnets = self._untold_subnets, ()
        text = (
            "Packets of pods are NOT encrypted between nodes in the trusted subnets "
            f"{', '.join(map(str, subnets))}. `weave encryption status` names these nodes"
        )
        return [Notice("WeaveTrustedSubnets", text)] if subnets else []

    def _readiness(self, why_not: str, now: float) -> list[Notice]:
        if not why_not:
            is_news = not self._was_ready or self._told_not_ready
            self._was_ready, self._told_not_ready, self._not_ready_since = True, False, None
            text = "The pod network of this node works"
            return [Notice("WeaveReady", text)] if is_news else []
        if self._not_ready_since is None:
            self._not_ready_since = now
        if self._told_not_ready or now - self._not_ready_since < NOT_READY_FOR_S:
            return []
        self._told_not_ready = True
        text = f"New pods of this node get no network: {why_not}"
        return [Notice("WeaveNotReady", text, is_warning=True)]

    def _reach(self, unreached: Mapping[str, str], now: float) -> list[Notice]:
        self._unreached_since = {name: self._unreached_since.get(name, now) for name in unreached}
        lasting = frozenset(
            name for name, since in self._unreached_since.items() if now - since >= UNREACHED_FOR_S
        )
        news, self._told_unreached = (
            lasting - self._told_unreached,
            lasting | (self._told_unreached & unreached.keys()),
        )
        if news:
            return [Notice("WeavePeersUnreachable", _unreached_text(lasting, unreached), True)]
        return []

    def _departures(self, departed: Mapping[PeerName, str]) -> list[Notice]:
        told = frozenset(departed) if self._told_departed is None else self._told_departed
        news = departed.keys() - told
        self._told_departed = frozenset(departed)
        return [
            Notice(
                "WeaveNodeDeparted",
                f"Node {departed[name]} is gone: other nodes take over the addresses of {name}",
                key=f"departed.{str(name).replace(':', '')}",
            )
            for name in sorted(news)
        ]


def _unreached_text(names: frozenset[str], reasons: Mapping[str, str]) -> str:
    shown = ", ".join(sorted(names)[:_NAMES])
    more = f" and {len(names) - _NAMES} more" if len(names) > _NAMES else ""
    reason = next((reasons[name] for name in sorted(names) if reasons[name]), "")
    advice = reason or f"is TCP port {FOOTPRINT.port} open between the nodes?"
    return f"No mesh link leads to {shown}{more}: {advice}"
