"""Decides what to report to the operator. Has no I/O; the caller passes the time.

It reports only changes: when a fault has lasted for a while, and when it is over.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from weave_kubernetes.node_events import Notice
from weave_model.footprint import FOOTPRINT
from weave_model.peer import PeerName
from weave_model.prefix import Prefix

# Longer than a rolling update of a node takes.
UNREACHED_FOR_S = 60.0
# How many names one text contains.
_NAMES = 5


@dataclass(frozen=True, slots=True)
class Sight:
    """The current state.

    `unreached`: Nodes with a working network that no mesh link leads to, each with the last error.
    `departed`: peers and the names of their Nodes.
    """

    unreached: Mapping[str, str] = field(default_factory=dict)
    departed: Mapping[PeerName, str] = field(default_factory=dict)


class Notices:
    """Remembers what was reported."""

    def __init__(self, trusted_subnets: Sequence[Prefix] = ()) -> None:
        self._untold_subnets = trusted_subnets
        self._unreached_since: dict[str, float] = {}
        self._told_unreached: frozenset[str] = frozenset()
        # None until the first look. Other agents have reported what was before that.
        self._told_departed: frozenset[PeerName] | None = None

    def look(self, sight: Sight, now: float) -> list[Notice]:
        """The notices to report now."""
        return [
            *self._reach(sight.unreached, now),
            *self._departures(sight.departed),
            *self._trust(),
        ]

    def _trust(self) -> list[Notice]:
        subnets, self._untold_subnets = self._untold_subnets, ()
        text = (
            "Packets of pods are NOT encrypted between nodes in the trusted subnets "
            f"{', '.join(map(str, subnets))}. `weave encryption status` names these nodes"
        )
        return [Notice("WeaveTrustedSubnets", text)] if subnets else []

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
