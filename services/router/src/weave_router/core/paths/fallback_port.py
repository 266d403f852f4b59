"""Runs the port probes, and keeps the choice between the usual port and the fallback port."""

from __future__ import annotations

import random
from collections.abc import Mapping
from dataclasses import replace
from math import inf

from weave_model.peer import PeerName
from weave_router.core.paths import port_ways
from weave_router.core.paths.agenda import Visit
from weave_router.core.paths.port_choice import PortChoice, PortChooser, Way
from weave_router.core.paths.port_trials import Datagram, PortTrials
from weave_router.core.paths.probing import Probing
from weave_router.core.planner import tunnels
from weave_router.core.planner.peer_path import PeerPath
from weave_router.core.state import KernelState


class FallbackPort:
    """Owns the trials of ports and their result. It only reads `probing`."""

    def __init__(self, probing: Probing) -> None:
        self.choice = PortChoice()
        self._probing = probing
        self._trials: PortTrials | None = None
        self._chooser = PortChooser()
        self._ways: Mapping[PeerName, Way] = {}

    def start(self, rng: random.Random) -> None:
        """Allows trials from now on."""
        self._trials = PortTrials(rng)

    def forget_peers(self, now: float) -> None:
        """Ends all trials."""
        if self._trials:
            self._trials.follow({}, now)

    def take_answer(self, datagram: Datagram) -> bool:
        """Returns whether the datagram is an answer, and the trials have taken it."""
        if not (datagram.is_answer and self._trials):
            return False
        self._trials.answered(datagram)
        return True

    def due(self, now: float) -> tuple[list[Datagram], bool]:
        """Returns the questions that must leave now, and whether a finding has changed."""
        if self._trials is None:
            return [], False
        before = self._trials.findings()
        return self._trials.due(now), self._trials.findings() != before

    def next_at(self) -> float:
        """Returns when `due` has work again."""
        at = self._trials.next_at() if self._trials else None
        return inf if at is None else at

    def adopt(self, visit: Visit, kernel: KernelState) -> None:
        """Keeps the peers on the fallback port that the last process left there."""
        spare = self.choice.spare.union(tunnels.on_spare_port(kernel.fdb, visit.known.values()))
        self.choice = replace(self.choice, spare=spare)

    def choose(self, visit: Visit, paths: Mapping[PeerName, PeerPath]) -> bool:
        """Renews the trials and `choice`. Returns whether the choice has changed."""
        if self._trials is None:
            return False
        found, before = {}, self.choice
        for name in visit.peers:
            verdict, is_present = self._probing.verdict(name), name in visit.facts.present
            if way := port_ways.way(name, paths[name], verdict, visit.own, is_present=is_present):
                found[name] = way
        ways = self._ways = visit.merged(self._ways, found)
        self._trials.follow({name: way.aim for name, way in ways.items()}, visit.now)
        spare = frozenset(name for name in before.spare if name in paths)
        self.choice = self._chooser.choose(ways, self._trials.findings(), spare, visit.now)
        return self.choice != before
