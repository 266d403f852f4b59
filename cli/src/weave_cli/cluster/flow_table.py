"""Prints the present connections of several nodes as one table."""

from __future__ import annotations

import argparse
import math
import time
from collections.abc import Sequence

from weave_cli.cluster.agents import Agents
from weave_cli.cluster.record import read_services
from weave_cli.console import text
from weave_cli.console.terminal import say, warn
from weave_cli.policies import blocked_flows, flows
from weave_cli.policies.blocked_flows import Judged
from weave_cli.policies.record.blame import not_translated, service_names
from weave_cli.policies.record.offers import Offers

# The Services are listed again after this time, because new ones come.
_SERVICES_S = 60


class FlowTable:
    """One thread at a time may use it."""

    def __init__(self, agents: Agents, options: argparse.Namespace) -> None:
        self._agents, self._options = agents, options
        self._is_text = options.output == "text"
        self._header: list[Sequence[str]] = [("NODE", *flows.COLUMNS)] if self._is_text else []
        self._columns, self._offers = text.Columns(), Offers()
        self._waiting: list[tuple[str, Judged]] = []
        self._services: dict[str, str] = {}
        self._listed_s = -math.inf

    def add(self, node: str, listed: flows.Listed) -> None:
        """Takes the connections of a node."""
        for judged in map(self._judged, listed.flows):
            if self._is_text:
                self._waiting.append((node, judged))
            else:
                say(flows.as_json(judged, node=node))
        if listed.left_out:
            warn(f"{node}: {listed.left_out} more connections are not listed")
        if self._options.follow:
            self.flush()

    def flush(self) -> None:
        """Prints the rows that wait, the excused ones last."""
        waiting = sorted(self._waiting, key=lambda each: bool(each[1].excuse))
        rows = [*self._header, *((node, *flows.row(each)) for node, each in waiting)]
        self._header, self._waiting = [], []
        for line in self._columns.lines(rows):
            say(line)
        if self._options.dropped:
            for line in blocked_flows.remedies((each for _, each in waiting), self._offers):
                warn(line)
        if not self._options.follow:
            flows.explain_bytes(each.flow for _, each in waiting)

    def _judged(self, judged: Judged) -> Judged:
        """A node may not know that a blocked connection went to a Service."""
        flow, target = judged.flow, judged.flow.destination
        if judged.excuse or flow.state != blocked_flows.BLOCKED or target.name:
            return judged
        if time.monotonic() > self._listed_s + _SERVICES_S:
            facts = read_services(self._agents, is_needed=self._listed_s == -math.inf)
            self._services, self._listed_s = service_names(facts), time.monotonic()
        name = self._services.get(target.address)
        return Judged(flow, not_translated(name, flow.protocol, target.port) if name else "")
