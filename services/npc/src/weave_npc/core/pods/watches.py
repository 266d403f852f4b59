"""Decides which pods of other nodes are watched at the API server.

The delays add up to the time for which a withdrawn label counts. Gossip misses a peer after 10 s,
and that doubt is due 35 s later. A node says that it is outdated after 45 s, and that doubt is due
10 s later. So one fault takes a minute, and a second one that hides the first takes another.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass

# The scope of the watch of all pods. Any other scope is the name of a node.
ALL = ""
# With more nodes than this, `auto` takes labels from the mesh.
LARGE = 100
# Each watch is one more connection of each node. Beyond this number one watch of all pods replaces
# them, until half as many nodes are in doubt.
MOST_WATCHED = 20
# All nodes begin a watch at about the same time, so each waits for a random time in this range.
SPREAD_S = 5.0, 10.0
# Most doubts also get this time, in which an agent can restart.
RESTART_S = 25.0
# A doubt ends after this time without a cause. A newer document arrives meanwhile.
CALM_S = 10.0
# After an outage, other nodes need this time to come back. They must not all list all pods then.
RECOVERY_S = 40.0
# A node that has not followed the API server for so long says so in its document.
OUTDATED_S = 45.0
# How long a start waits for the mesh, with and without pods on this node.
START_S, EMPTY_START_S = 45.0, 180.0


class Doubt(enum.Enum):
    """Why the document of a node may not have its present pods."""

    # It may be on its way.
    LATE = enum.auto()
    # Its writer may be restarting.
    UNRELIABLE = enum.auto()
    # Waiting does not help.
    WRONG = enum.auto()


@dataclass(slots=True)
class _Timer:
    due_at: float
    raised_at: float


class Watches:
    """`spread_s` is a random time within SPREAD_S."""

    def __init__(self, spread_s: float) -> None:
        self._spread_s = spread_s
        self._timers: dict[str, _Timer] = {}
        self._began: float | None = None
        self._not_before = 0.0
        self._scopes: set[str] = set()

    def is_waiting(
        self, now: float, doubts: Mapping[str, Doubt], *, has_mesh: bool, has_pods: bool
    ) -> bool:
        """Whether a start should wait for more documents. The former table stays meanwhile."""
        self._began = now if self._began is None else self._began
        if self._scopes or now - self._began >= (START_S if has_pods else EMPTY_START_S):
            return False
        certain = sum(doubt is not Doubt.LATE for doubt in doubts.values())
        return certain <= MOST_WATCHED and (not has_mesh or len(doubts) > MOST_WATCHED)

    def follow_all(self) -> set[str]:
        """The scopes of a node that takes no labels from the mesh."""
        self._timers, self._scopes = {}, {ALL}
        return self._scopes

    def plan(
        self, now: float, doubts: Mapping[str, Doubt], *, is_starting: bool, is_following: bool
    ) -> set[str]:
        """The scopes to watch. `is_following`: this node gets the events of the API server."""
        if not is_following:
            self._not_before = now + RECOVERY_S + self._spread_s
        for node, doubt in doubts.items():
            due_at = now + self._spread_s + (0 if doubt is Doubt.WRONG else RESTART_S)
            timer = self._timers.setdefault(node, _Timer(due_at, now))
            timer.due_at, timer.raised_at = min(timer.due_at, due_at), now
        self._timers = {n: t for n, t in self._timers.items() if now - t.raised_at < CALM_S}
        if ALL in self._scopes and len(self._timers) > MOST_WATCHED // 2:
            return self._scopes
        # A start cannot know for how long a document has been in doubt.
        is_due, timers = is_starting or ALL in self._scopes, self._timers
        due = self._scopes & self._timers.keys()
        due |= {n for n in doubts if is_due or now >= max(timers[n].due_at, self._not_before)}
        self._scopes = {ALL} if len(due) > MOST_WATCHED else due
        return self._scopes
