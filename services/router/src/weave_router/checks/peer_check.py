"""Tests whether packets of this node's pods pass to and from the tunnels. The
router pings peers from a pod.

Probes of a tunnel are packets of the node itself. Packets of pods are forwarded and meet more
rules. A missing answer proves nothing: only the kernel's trace shows whether the packets left this
node.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Collection, Iterable

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.checks.probe_place import Bench
from weave_router.core.paths.liveness import State
from weave_router.core.rules.packet_trace import culprit, names
from weave_router.core.state import Accept
from weave_router.node.node import Node
from weave_router.node.problems import Problem
from weave_runtime.tasks.cancelling import in_thread

# The interval while packets pass and the kernel reports no change.
PERIOD_S = 30.0
ANSWER_S = 1.0
# Peers at a time. Each check takes those that have waited longest.
MAX_PEERS = 4
# The same rules apply to nearly all peers. So a peer that answers no ping is skipped for this time.
SILENCE_S = 600.0
_SOURCE = "tunnel rules"


class PeerCheck:
    """Keeps `node.data_path.refusals.of_peers` up to date. Belongs to one event loop."""

    def __init__(
        self,
        node: Node,
        bench: Bench,
        reconciled: Callable[[], Awaitable[None]],
        *,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._node = node
        self._bench = bench
        self._reconciled = reconciled
        self._clock = clock
        # When each peer may be tested again.
        self._due_at: dict[PeerName, float] = {}
        self._next_at = 0.0

    async def look(self, *, at_once: bool) -> None:
        """Tests some of the peers that are due. `at_once`: also before the interval ends. Raises
        NftablesError or OSError."""
        node, now = self._node, self._clock()
        if now < self._next_at and not at_once and not node.data_path.refusals.of_peers:
            return
        self._next_at = now + PERIOD_S
        asked = self._chosen(now)
        tried = frozenset[Accept]()
        while silent := await self._silent(asked):
            chains = await in_thread(lambda: self._culprits(silent))
            if chains <= tried:
                break
            tried |= chains
            node.data_path.accept_in(chains)
            await self._reconciled()
        for peer in asked:
            is_mute = peer in silent and not tried
            self._due_at[peer] = now + (SILENCE_S if is_mute else 0)
        if node.data_path.bar(asked, dict.fromkeys(silent, names(tried)) if tried else {}):
            node.on_change()
        node.problems.tell(_SOURCE, self._describe(asked))

    def _chosen(self, now: float) -> dict[PeerName, tuple[Prefix, ...]]:
        """The overlay addresses of the next peers: those that are due and whose tunnels work."""
        node = self._node
        families = {address.family for address in node.own.overlay or ()}
        # A peer may publish any address as its own. Packets that leave the
        # overlay meet other rules.
        inside = [universe for universe in node.universes if universe.family in families]
        verdicts = node.paths.snapshot().verdicts
        up = [peer for peer, verdict in verdicts.items() if verdict.state is State.UP]
        self._due_at = {peer: self._due_at.get(peer, 0.0) for peer in up}
        waiting = sorted((at, peer) for peer, at in self._due_at.items() if at <= now)
        return {
            peer: tuple(
                a for a in node.mesh.endpoints[peer].overlay if any(u.contains(a) for u in inside)
            )
            for _, peer in waiting[:MAX_PEERS]
            if peer in node.mesh.endpoints
        }

    async def _silent(
        self, asked: dict[PeerName, tuple[Prefix, ...]]
    ) -> dict[PeerName, tuple[Prefix, ...]]:
        """The addresses that did not answer two pings."""
        silent = asked
        for _ in range(2):
            targets = [address for addresses in silent.values() for address in addresses]
            if not targets:
                return {}
            answered = await in_thread(lambda: self._bench.reach(targets, ANSWER_S))  # noqa: B023
            left = {p: tuple(a for a in some if a not in answered) for p, some in silent.items()}
            silent = {peer: addresses for peer, addresses in left.items() if addresses}
        return silent

    def _culprits(self, silent: dict[PeerName, tuple[Prefix, ...]]) -> frozenset[Accept]:
        targets = [address for addresses in silent.values() for address in addresses]
        found = map(culprit, self._bench.trace_to(targets, ANSWER_S))
        return frozenset(chain for chain in found if chain is not None)

    def _describe(self, asked: Collection[PeerName]) -> Iterable[Problem]:
        barred = self._node.data_path.refusals.of_peers
        if barred:
            chains = ", ".join(sorted(set(barred.values())))
            text = f"chain {chains} refuses packets between pods and other nodes"
            yield Problem("forward-blocked", text, stops_pods=set(asked) <= barred.keys())
