"""The CPU time for an ADD on a node with 1,000 pods against one with 100, with npc and policies."""

from __future__ import annotations

import contextlib
import json
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from bench import attach, processes
from bench.admitted_pods import policed_lab
from bench.figures import Row, ms
from bench.plugin import Plugin, started
from bench.pod_objects import pod
from bench.pod_sources import write
from weave_lab import Node
from weave_lab.cni import BIN_DIR
from weave_lab.services import NPC, SERVICES

FULL, USUAL, ADDED = 1000, 100, 100
# The period of the services' comparisons with the kernel.
_IDLE_S = 60
# The work that follows an ADD ends within this time.
_REST_S = 1.5
_ALL = (*SERVICES, NPC)


def rows(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """One node after the other: some work of the kernel grows with all namespaces of a machine."""
    adds, idle, memory = [], [], []
    for count in (USUAL, FULL):
        tell(f"{count} pods")
        adds.append(Counter[str]())
        idle.append(Counter[str]())
        with _filled(count) as (node, plugin):
            for _ in range(rounds):
                with attach.sandboxes(plugin, ADDED, "added-") as names:
                    time.sleep(_REST_S)
                    with _counting(node, adds[-1]):
                        _call(plugin, "ADD", names)
                        time.sleep(_REST_S)
                    memory = processes.memory(node, _ALL)
                    _call(plugin, "DEL", names)
            with _counting(node, idle[-1]):
                time.sleep(_IDLE_S)
    return [
        *_compared("for an ADD", adds, rounds * ADDED),
        *_compared("per second afterwards", idle, _IDLE_S),
        *memory,
    ]


@contextlib.contextmanager
def _filled(count: int) -> Iterator[tuple[Node, Plugin]]:
    with policed_lab(f"b-{count}", 1) as lab:
        node, names = lab.node("n1"), [f"pod-{number}" for number in range(count)]
        later = [f"added-{number}" for number in range(ADDED)]
        write(node, "POST", [pod(name, node.name, "", 0) for name in names + later])
        config = json.loads(node.network().plugin_input(0, None))
        with started("weave-net", f"{BIN_DIR}/weave-net", config, BIN_DIR, node.enter()) as bare:
            plugin = replace(bare, names_pods=True)
            for name in names:
                plugin.make_sandbox(name)
            _call(plugin, "ADD", names)
            yield node, plugin


def _call(plugin: Plugin, command: str, names: Sequence[str]) -> None:
    for name in names:
        plugin.call(command, name)


@contextlib.contextmanager
def _counting(node: Node, used_us: Counter[str]) -> Iterator[None]:
    def read() -> dict[str, int]:
        # The CPU clock of a process (linux/posix-timers.h). It includes threads that have ended.
        clocks = {each.name: ~processes.pid_of(node, each) << 3 | 2 for each in _ALL}
        used = {name: time.clock_gettime_ns(clock) // 1000 for name, clock in clocks.items()}
        return used | {"all services": sum(used.values())}

    used_us.subtract(read())
    yield
    used_us.update(read())


def _compared(what: str, used_us: Sequence[Counter[str]], count: int) -> list[Row]:
    usual, full = used_us
    return [
        Row(
            f"CPU of {name} {what}, {FULL} pods against {USUAL}",
            ms(full[name] / count / 1e6),
            ms(usual[name] / count / 1e6),
            full[name] / usual[name],
        )
        for name in full
    ]
