"""Tests whether packets of this node's pods leave the pod range. The router pings the underlay
addresses of peers from a pod.

A firewall may let pods reach each other and refuse them the way out. That may be on purpose. So the
check only names the chain, and the node stays ready.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable

from weave_model.prefix import Family, Prefix
from weave_router.checks.probe_place import Bench
from weave_router.core.paths.liveness import State
from weave_router.core.rules.packet_trace import culprit, names
from weave_router.core.state import Accept
from weave_router.node.node import Node
from weave_router.node.problems import Problem
from weave_runtime.tasks.cancelling import in_thread

# The interval while the kernel reports no change.
PERIOD_S = 30.0
# After no peer answered although the packets left. Peers may refuse pings.
SILENCE_S = 600.0
ANSWER_S = 1.0
# Of each family. One of them may be down.
_MAX_TARGETS = 2
_SOURCE = "outside"


class OutsideCheck:
    """Reports chains that keep pods from the outside. Belongs to one event loop."""

    def __init__(
        self, node: Node, bench: Bench, *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._node = node
        self._bench = bench
        self._clock = clock
        self._next_at = 0.0
        self._silent_until = 0.0
        self._chains = frozenset[Accept]()

    async def look(self, *, at_once: bool) -> None:
        """Sends pings if they are due. `at_once`: also before the interval ends. Raises
        NftablesError or OSError."""
        now = self._clock()
        is_due = at_once or self._chains or now >= self._next_at
        if not is_due or now < self._silent_until:
            return
        self._next_at = now + PERIOD_S
        targets = self._targets()
        if not targets:
            return
        answered = await in_thread(lambda: self._bench.reach(targets, ANSWER_S))
        heard = {target.family for target in answered}
        silent = [target for target in targets if target.family not in heard]
        self._chains = await in_thread(lambda: self._culprits(silent)) if silent else frozenset()
        if silent and not self._chains:
            self._silent_until = now + SILENCE_S
        self._node.problems.tell(_SOURCE, self._describe())

    def _targets(self) -> list[Prefix]:
        """Underlay addresses of peers whose tunnels work."""
        node, verdicts = self._node, self._node.paths.snapshot().verdicts
        found: dict[Family, list[Prefix]] = {a.family: [] for a in node.own.overlay or ()}
        for peer in node.mesh.peers or ():
            verdict = verdicts.get(peer.name)
            if verdict is not None and verdict.state is State.UP:
                for address in peer.underlay:
                    if len(found.get(address.family, range(_MAX_TARGETS))) < _MAX_TARGETS:
                        found[address.family].append(address)
        return [address for some in found.values() for address in some]

    def _culprits(self, silent: list[Prefix]) -> frozenset[Accept]:
        found = map(culprit, self._bench.trace_to(silent, ANSWER_S))
        return frozenset(chain for chain in found if chain is not None)

    def _describe(self) -> Iterable[Problem]:
        if self._chains:
            text = f"chain {names(self._chains)} refuses packets from pods to the outside"
            yield Problem("outside-blocked", text)
