"""Pods on a node of a lab that runs all services: how soon they start, and what they cost idle."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from bench import admitted_pods, handmade, processes
from bench.figures import Row
from bench.plugin import reference
from weave_lab.services import NPC, SERVICES

SAMPLES = 40
ADD_FLOOR = 0.9


def rows(folder: Path, tell: Callable[[str], None]) -> list[Row]:
    """ADD compared with the reference plugins, and the services while pods do nothing."""
    with admitted_pods.policed_lab("b-policy", 2) as lab:
        node = lab.node("n1")
        tell("  ADD")
        with reference(folder, handmade.MTU) as other:
            median, *_ = admitted_pods.latency(node, other, SAMPLES, ADD_FLOOR, tell)
        tell(f"  {processes.IDLE_PODS} idle pods")
        admitted_pods.add_idle_pods(lab)
        return [median, *processes.idle(node, (*SERVICES, NPC))]
