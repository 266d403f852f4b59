"""Tests whether packets of this node's pods pass, and finds where they end if not.

Two pods of the router exchange datagrams. Each datagram begins a new connection, like the first
packet of a pod. If one is lost, the kernel traces the next ones. If a foreign forward chain dropped
them, the planner adds a rule there that accepts packets of pods.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable

from weave_model.prefix import Prefix
from weave_router.checks.outside_check import OutsideCheck
from weave_router.checks.peer_check import PeerCheck
from weave_router.checks.probe_place import ProbePlace
from weave_router.checks.tunnel_check import TunnelCheck
from weave_router.core.rules import ruleset
from weave_router.core.rules.packet_trace import Journey, Place, culprit, names
from weave_router.core.state import LEGACY_CHAINS, Accept
from weave_router.node.node import Node
from weave_router.node.problems import Problem
from weave_runtime.tasks.cancelling import in_thread
from weave_runtime.tasks.waits import is_set_within

# The interval while packets pass. After a change that the kernel reports, the check runs at once.
PERIOD_S = 5.0
# The packets stay in this kernel. On an idle machine an answer takes less than a millisecond.
ANSWER_S = 0.5
# Tries before packets count as refused. On a busy machine some answers are late.
TRIES = 3
# One check serves all requests within this time.
_SETTLE_S = 0.1
_SOURCE = "forwarding"

log = logging.getLogger(__name__)


class DataPathCheck:
    """Keeps the node's facts about its own data path up to date. Belongs to one event loop."""

    def __init__(
        self, node: Node, place: ProbePlace, reconciled: Callable[[], Awaitable[None]]
    ) -> None:
        """`reconciled` returns after the kernel has been adapted to the node's facts."""
        self._node = node
        self._place = place
        self._reconciled = reconciled
        self._tunnels = TunnelCheck(node, place.bench)
        self._peers = PeerCheck(node, place.bench, reconciled)
        self._outside = OutsideCheck(node, place.bench)
        self._of_callers = node.problems.self_check("test the port of the mesh")
        self._of_pods = node.problems.self_check("test whether packets of pods pass")
        self._of_tunnels = node.problems.self_check("test the tunnels")
        self._wake = asyncio.Event()
        node.data_path.await_check()

    def request(self) -> None:
        """Requests a check soon, after a change. Idempotent; never blocks."""
        self._wake.set()

    async def run(self) -> None:
        """Checks on request and at intervals forever."""
        try:
            while True:
                at_once = self._wake.is_set()
                self._wake.clear()
                async with self._place.in_use:
                    await self.look(at_once=at_once)
                await asyncio.sleep(_SETTLE_S)
                await is_set_within(self._wake, PERIOD_S)
        finally:
            self._place.bench.detach()

    async def look(self, *, at_once: bool = True) -> None:
        """Sends packets and tells the node the result. `at_once`: also to
        peers that are not due yet."""
        node = self._node
        if not node.idle:
            with self._of_callers.attempt():
                await self._tunnels.look_for_callers(self._wake)
        if node.no_attach():
            if node.awaits() and not node.lacks():
                with self._of_pods.attempt():
                    await self._place.prepare()
            return
        problems, is_done = [], True
        with self._of_pods.attempt():
            problems = await self._judge() if await self._place.ensure() else []
            if self._place.pods and not problems:
                await self._peers.look(at_once=at_once)
                await self._outside.look(at_once=at_once)
        node.problems.tell(_SOURCE, problems)
        with self._of_tunnels.attempt():
            is_done = await self._tunnels.look(at_once=at_once)
        if is_done:
            node.data_path.pass_check()

    async def _judge(self) -> list[Problem]:
        node, tried, is_hopeless = self._node, frozenset[Accept](), False
        while not await self._passes():
            journeys, chains = await in_thread(self._trace)
            if is_hopeless:
                if node.data_path.block(names(chains)):
                    node.on_change()
                text = _explain(journeys, chains, node.universes)
                return [Problem("forward-blocked", text, stops_pods=True)]
            # Each chain may hide the next one. Objects that other programs removed must be restored
            # first.
            is_hopeless = chains <= tried
            tried |= chains
            node.data_path.accept_in(chains)
            await self._reconciled()
        if node.data_path.block(""):
            node.on_change()
        if tried:
            log.info("%s refused packets of pods; now a rule there accepts them", names(tried))
        return []

    async def _passes(self) -> bool:
        for _ in range(TRIES):
            if await in_thread(self._exchange):
                return True
        return False

    def _exchange(self) -> bool:
        addresses = self._place.pods[0].port.addresses
        lost = {a.family for a in addresses} - self._place.bench.exchange(addresses, ANSWER_S)
        # Packets to an address that the host took say nothing about packets to pods.
        return not lost or lost <= self._place.bench.outdone()

    def _trace(self) -> tuple[list[Journey], frozenset[Accept]]:
        """Traces the next packets and finds the chains that drop them."""
        journeys = self._place.bench.trace(self._exchange)
        found = map(culprit, journeys)
        return journeys, frozenset(chain for chain in found if chain is not None)


def _explain(
    journeys: Iterable[Journey], chains: Iterable[Accept], ranges: Iterable[Prefix]
) -> str:
    if any(chain.table == "firewalld" for chain in chains):
        sources = " ".join(f"--add-source={each}" for each in ranges)
        return (
            f"chain {names(chains)} refuses packets of pods; run "
            f"`firewall-cmd --permanent --zone=trusted {sources} && firewall-cmd --reload`"
        )
    if chains:
        mark = f"{ruleset.MARK:#x}/{ruleset.MARK:#x}"
        probably = "" if set(LEGACY_CHAINS.values()).isdisjoint(chains) else "probably "
        return (
            f"{probably}chain {names(chains)} refuses packets of pods; "
            f"let it accept those with mark {mark}, after the rules that must apply to pods"
        )
    if any(journey.place is Place.AFTER_PREROUTING for journey in journeys):
        return "the kernel does not route packets of pods; see `ip_forward`, rp_filter and routes"
    return "packets of pods get lost on this node"
