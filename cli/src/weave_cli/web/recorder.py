"""Reads a cluster once a second, and keeps its last hour."""

from __future__ import annotations

import asyncio
import dataclasses
import time
from collections import deque
from collections.abc import Callable

import msgspec

from weave_cli.console.failure import Failure
from weave_cli.diagnosis.states import path_state
from weave_cli.web.events import Journal
from weave_cli.web.history import History
from weave_cli.web.live import Live
from weave_cli.web.model import Cluster, Event
from weave_cli.web.source import Source
from weave_cli.web.traffic import Traffic
from weave_client import Path, ServiceError

PERIOD_S = 1.0
MAX_EVENTS = 200
# npc may be down, or the node enforces no policies and has none.
_FLOWS_PAUSE_S = 5.0


class Recorder:
    """The current state, the history and the connections of a cluster."""

    def __init__(self, source: Source, clock: Callable[[], float] = time.time) -> None:
        self._source = source
        self._clock = clock
        self._last = Cluster()
        self._journal = Journal()
        # The time of the last answer of each service that is silent now.
        self._silent_since: dict[str, float] = {}
        self._recorded_s: float | None = None
        self._events: deque[Event] = deque(maxlen=MAX_EVENTS)
        self._flows_fault = ""
        self.live = Live()
        self.history = History()
        self.traffic = Traffic()

    @property
    def cluster(self) -> Cluster:
        """The current state."""
        return self._last

    async def run(self) -> None:
        """Records until it is cancelled."""
        # After this answer the source knows whether the node has npc.
        self.record(await self._source.cluster())
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow_flows())
            while True:
                self.record(await self._source.cluster())
                await asyncio.sleep(PERIOD_S)

    def record(self, cluster: Cluster) -> None:
        """Takes over a new state."""
        now = self._clock()
        found = self._journal.events(cluster, now)
        answered_s = self._recorded_s or now
        self._silent_since = {e: self._silent_since.get(e, answered_s) for e in cluster.silent}
        self._last, self._recorded_s = cluster, now
        self._events.extend(found)
        parts = {
            each.name: msgspec.json.encode(getattr(cluster, each.name))
            for each in dataclasses.fields(cluster)
            if each.name != "paths"
        }
        parts["paths"] = msgspec.json.encode([_for_page(path) for path in cluster.paths])
        parts["events"] = msgspec.json.encode(list(self._events))
        parts["has_all_flows"] = msgspec.json.encode(self._source.has_all_flows)
        parts["flows_fault"] = msgspec.json.encode(self._flows_fault)
        # The clock of the browser may differ.
        parts["time_s"] = msgspec.json.encode(int(now))
        parts["known_s"] = msgspec.json.encode(int(min(self._silent_since.values(), default=now)))
        parts["kept_since_s"] = msgspec.json.encode(int(self.history.since_s or now))
        self.live.update(parts)
        if found or self.history.is_due(now):
            self.history.add(now, self.live.whole())

    async def _follow_flows(self) -> None:
        while True:
            try:
                async for flows in self._source.flows():
                    self._flows_fault = ""
                    self.traffic.add(flows.flows, self._clock())
            except (Failure, ServiceError) as error:
                self._flows_fault = str(error)
            await asyncio.sleep(_FLOWS_PAUSE_S)


def _for_page(path: Path) -> dict[str, object]:
    """A path as JSON. The rounded time changes less often, so fewer updates are sent."""
    return {
        "peer": path.peer,
        "kind": path.label,
        "transport": path.transport,
        "state": path_state(path),
        "via": path.via,
        "is_nat_relay": path.is_nat_relay,
        "is_encrypted": path.is_encrypted,
        "mtu": path.mtu,
        "round_trip_ms": round(path.round_trip.total_seconds() * 1000, 1),
        "loss_percent": path.loss_percent,
        "fault": path.fault,
        "cause": path.cause,
    }
