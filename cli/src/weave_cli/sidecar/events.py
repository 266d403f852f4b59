"""Writes the readiness and the problems of this node as Events of its Node.

Only changes are written: when a fault has lasted for a while, and when the node is ready.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from weave_kubernetes import lost_policies
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused
from weave_kubernetes.node_events import EventWriter, Notice
from weave_model.problem import Problem, Severity
from weave_runtime.lifecycle.preflight import OTHER_NETWORK

# Longer than a rolling update of a node takes.
LASTS_S = 30.0
# The cause of a problem may name peers, and change with each of them on all nodes.
PAUSE_S = 600.0
_MAX_PROBLEMS = 3


class Notices:
    """Remembers what was reported. Has no I/O; the caller passes the time."""

    def __init__(self) -> None:
        self._told_ready = False
        self._not_ready_due: float | None = None
        # Service and kind of the first problem in the last WeaveNotReady.
        self._told_root: tuple[str, str] | None = None
        self._since: dict[tuple[str, str], float] = {}
        self._told: frozenset[Problem] = frozenset()
        self._quiet_until = 0.0

    def look(self, problems: Sequence[Problem], why_not_ready: str, now: float) -> list[Notice]:
        """The notices to write now. `why_not_ready` is only used if the list is empty."""
        self._since = {_key(each): self._since.get(_key(each), now) for each in problems}
        if why_not_ready:
            return self._not_ready(problems, why_not_ready, now)
        is_news = not self._told_ready
        self._told_ready, self._not_ready_due, self._told_root = True, None, None
        ready = [Notice("WeaveReady", "The pod network of this node works")] if is_news else []
        return ready + self._while_ready(problems, now)

    def _not_ready(self, problems: Sequence[Problem], reason: str, now: float) -> list[Notice]:
        if self._not_ready_due is None:
            self._not_ready_due = now + LASTS_S
        root = _key(problems[0]) if problems else ("", "")
        if now < self._not_ready_due or root == self._told_root:
            return []
        # A service that crashes again and again changes the root cause as often.
        self._not_ready_due = now + (LASTS_S if self._told_root is None else PAUSE_S)
        self._told_ready, self._told_root = False, root
        # Another network may serve the new pods, also if gossip cannot find that out.
        is_served = root[1] == OTHER_NETWORK
        start = "waits, and leaves this node as it is" if is_served else "cannot add pods here"
        text = f"weave-net {start}: {_text(problems) or reason}"
        return [Notice("WeaveNotReady", text, is_warning=not is_served)]

    def _while_ready(self, problems: Sequence[Problem], now: float) -> list[Notice]:
        lasting = [
            each
            for each in problems
            if each.severity is not Severity.WAITING and now - self._since[_key(each)] >= LASTS_S
            # It is the same on all nodes, and has one Event for the cluster.
            if each.kind != lost_policies.KIND
        ]
        if not lasting:
            self._told = frozenset()
        if now < self._quiet_until or self._told.issuperset(lasting):
            return []
        self._told, self._quiet_until = frozenset(lasting), now + PAUSE_S
        return [Notice("WeaveDataPathProblem", _text(lasting), is_warning=True)]


class Events:
    """The Events of one Node."""

    def __init__(self, api: ApiClient, node: str) -> None:
        self._api = api
        self._node = node
        self._uid = ""
        self._notices = Notices()
        self._writer = EventWriter(api, node, lambda: self._uid)

    async def tell(self, problems: Sequence[Problem], why_not_ready: str) -> None:
        """Writes what is new. An Event is lost if the API server does not take it."""
        now = asyncio.get_running_loop().time()
        for notice in self._notices.look(problems, why_not_ready, now):
            # A Node that was registered again has another UID.
            with suppress(ApiAway, ApiRefused):
                node = await self._api.request("GET", f"/api/v1/nodes/{self._node}")
                self._uid = node["metadata"].get("uid", "")
            await self._writer.tell(notice)


def _key(problem: Problem) -> tuple[str, str]:
    return problem.service, problem.kind


def _text(problems: Sequence[Problem]) -> str:
    more = len(problems) - _MAX_PROBLEMS
    rest = [f"`weave status` has {more} more"] if more > 0 else []
    return ". ".join([*map(str, problems[:_MAX_PROBLEMS]), *rest])
