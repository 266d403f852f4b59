"""Asks gossip for the TCP paths that WireGuard needs. It does nothing where UDP works."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from typing import TYPE_CHECKING

from weave.gossip.v1 import gossip_pb2
from weave_model.errors import Absent, DomainError
from weave_model.peer import PeerName
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.inputs import Path
from weave_router.core.planner.underlay_search import TcpPath
from weave_router.core.rules.closed_ports import wireguard_port
from weave_router.node.node import Node
from weave_router.node.tcp_facts import Need
from weave_runtime.logs import once_per
from weave_runtime.status import domain_errors
from weave_runtime.waits import is_set_within

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

# A broken path gets its successor before WireGuard looks for the peer over UDP again.
_PERIOD_S = 4.0
# gossip may try several addresses of a peer.
_TIMEOUT_S = 15.0
# How long WireGuard needs to try all UDP ports of a peer that was offline.
_SEARCH_S = 20.0
# How long the node with the higher name waits for a path of the other one.
_TURN_S = 3.0

log = logging.getLogger(__name__)
log.addFilter(once_per(600))


class TcpPathKeeper:
    """Keeps `node.encryption.tcp.paths`. Belongs to one event loop."""

    def __init__(self, node: Node, gossip: GossipAsyncStub) -> None:
        self._node = node
        self._facts = node.encryption.tcp
        self._gossip = gossip
        self._wake = asyncio.Event()
        # When a needed peer was last unreachable, on the loop's clock.
        self._away_at: dict[PeerName, float] = {}
        # Since when a peer answers neither over UDP nor by a TCP path.
        self._lost_at: dict[Need, float] = {}
        # The needs that get a path, and those whose question has no answer yet.
        self._useful: set[Need] = set()
        self._asking: set[Need] = set()

    def refresh(self) -> None:
        """The needs have changed. Never blocks."""
        self._wake.set()

    async def run(self) -> None:
        """Follows the needs forever."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._wake.clear()
                now = asyncio.get_running_loop().time()
                self._note_absent(now)
                self._note_lost(now)
                self._useful = set(filter(self._is_useful, self._facts.needs))
                self._learn(self._facts.paths)
                # An unreachable peer needs seconds. The questions about the others must not wait.
                for need in self._useful - self._asking:
                    self._asking.add(need)
                    tasks.create_task(self._follow(need))
                await is_set_within(self._wake, _PERIOD_S if self._facts.needs else None)

    async def _follow(self, need: Need) -> None:
        """Each answer counts at once, because a path may have ended with it."""
        path = await self._ask(need)
        self._asking.remove(need)
        others = {each: known for each, known in self._facts.paths.items() if each != need}
        self._learn(others if path is None else {**others, need: path})

    def _learn(self, paths: Mapping[Need, TcpPath]) -> None:
        if self._facts.learn_paths({n: path for n, path in paths.items() if n in self._useful}):
            self._node.on_change()

    def _note_absent(self, now: float) -> None:
        present = self._node.mesh.present
        peers = {need.peer for need in self._facts.needs}
        kept = {p: at for p, at in self._away_at.items() if p in peers and now - at < _SEARCH_S}
        self._away_at = kept | dict.fromkeys(peers - present, now)

    def _note_lost(self, now: float) -> None:
        lost = (
            n for n in self._facts.needs if n in self._facts.unreached or self._is_silent(n.peer)
        )
        self._lost_at = {need: self._lost_at.get(need, now) for need in lost}

    def _may_open(self, need: Need) -> bool:
        """The nodes take turns, so that there is one path. WireGuard follows each packet to the
        path that it came from. With two paths, the nodes could change places again and again."""
        if need not in self._lost_at:
            return False
        own = self._node.own.name
        is_first = own is None or own < need.peer
        lost_for = asyncio.get_running_loop().time() - self._lost_at[need]
        return is_first or lost_for >= _TURN_S

    def _is_useful(self, need: Need) -> bool:
        """A relay carries more packets than a TCP path, unless a TCP path leads to it. A peer that
        was down may answer over UDP."""
        if need in self._facts.used:
            return need.peer in self._node.mesh.present
        relay = self._node.paths.chosen.get(need.peer, Path()).via
        has_relay = relay is not None and not self._facts.takes(relay)
        return not has_relay and need.peer not in self._away_at

    async def _ask(self, need: Need) -> TcpPath | None:
        request = gossip_pb2.FindTcpPathRequest(
            peer=str(need.peer),
            port=wireguard_port(need.round),
            only_existing=not self._may_open(need),
            udp_open=need.peer in self._node.paths.ports.choice.udp_open,
            udp_blocked=need.peer in self._node.paths.ports.choice.udp_blocked,
        )
        try:
            with domain_errors():
                answer = await self._gossip.FindTcpPath(request, timeout=_TIMEOUT_S)
        except Absent:
            # WireGuard has left the path, and its device was not read since.
            return None
        except DomainError as error:
            log.warning(
                "->[%s]: no path over UDP or TCP: %s", self._node.mesh.title(need.peer), error
            )
            return None
        return TcpPath(answer.local_port, is_udp_open=answer.udp_open)

    def _is_silent(self, peer: PeerName) -> bool:
        return self._node.paths.verdicts.get(peer, Verdict()).is_silent
