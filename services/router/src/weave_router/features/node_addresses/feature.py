"""Probes the addresses of the peers, and gives the reconciler the share that follows."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.attach.attachments import Record
from weave_router.core.planner import sets
from weave_router.core.planner.inputs import Inputs, Share
from weave_router.core.state import KernelState
from weave_router.features.node_addresses import problems
from weave_router.features.node_addresses.core import plan, rules
from weave_router.features.node_addresses.core.reach import Reach
from weave_router.features.node_addresses.probe import probe
from weave_router.kernel.event_source import Concern
from weave_router.node.feature import Feature
from weave_router.reconcile.threads import run_in
from weave_router.router import Router
from weave_runtime.filesystem import cluster_ranges
from weave_runtime.tasks.pulse import pulse

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub

_STEP_S = 1.0
# Each probe has up to three sockets.
_PROBES_AT_ONCE = 64

log = logging.getLogger(__name__)


class NodeAddresses(Feature):
    """Belongs to one event loop."""

    remedies = problems.REMEDIES

    def __init__(self, router: Router, lacking: Callable[[Mapping[str, str]], list[str]]) -> None:
        """`lacking` blocks, and names those of some parts of nftables that the kernel lacks."""
        self._router, self._node = router, router.node
        self._find_lacking = lacking
        # None: the kernel was not asked yet.
        self._lacking: list[str] | None = None
        self._reach = Reach()
        self._share = Share()
        self._holders: dict[Prefix, PeerName] = {}
        self._unreached: frozenset[Prefix] = frozenset()
        self._takes_part = False
        # The inputs of the last step. Nothing is computed while they stay.
        self._peers: object = None
        self._paths: object = None
        self._has_new_answers = False
        self._knows_routes = False
        router.node.signals.kernel_changed.connect(self._on_kernel)

    async def start(self, found: KernelState) -> None:
        """See `Feature`."""
        node = self._node
        node.host.learn_api_ports(cluster_ranges.read(self._router.config.run_dir).api_ports)
        self._share = plan.found_share(self._rules(), found)
        self._takes_part = self._share.firewall is not None
        self._unreached = sets.addresses(rules.UNREACHED, found.sets)
        self._reach = Reach(self._unreached)
        node.own.tunnel_nodes(is_needed=bool(self._unreached))

    async def run(self, gossip: GossipAsyncStub, ipam: IpamAsyncStub) -> None:
        """Follows the paths forever. A plain host has no Node, and so nothing to do."""
        check = self._node.problems.self_check("probe the addresses of other nodes")
        while not self._node.is_plain_host:
            await pulse(_STEP_S)
            with check.attempt():
                if self._knows_mesh():
                    await self._step()

    def plan(self, inputs: Inputs) -> Share:
        """See `Feature`. The share stays as it is until the mesh is known."""
        if (paths := inputs.settled_paths) is not None and self._peers is not None:
            routed = {way.family for way in self._node.host.underlay.outside}
            self._share = Share()
            if self._takes_part:
                own = self._rules()
                self._share = plan.share(own, self._holders, paths, self._unreached, routed)
        return self._share

    def mark(self, record: Record, destination: Prefix) -> int:
        """See `Feature`."""
        return rules.MARK if self._takes_part and destination in self._unreached else 0

    def _rules(self) -> rules.Rules:
        return rules.Rules(plan.own_addresses(self._node.own.underlay), self._node.host.api_ports)

    def _knows_mesh(self) -> bool:
        node = self._node
        is_known = node.mesh.peers is not None and node.mesh.knows_endpoints
        return is_known and not node.lacks() and not node.paths.wanted.is_pending

    def _on_kernel(self, concern: Concern) -> None:
        self._knows_routes &= Concern.UPLINKS not in concern

    async def _step(self) -> None:
        await self._decide()
        if due := self._reach.take_due(time.monotonic(), _PROBES_AT_ONCE):
            answers = await asyncio.gather(*(probe(a, self._node.host.api_ports) for a in due))
            # A path may have failed in the meantime.
            await self._decide()
            for address, answer in zip(due, answers, strict=True):
                self._reach.learn_answer(address, answer, time.monotonic())
            self._has_new_answers = True
            await self._decide()

    async def _decide(self) -> None:
        node, reach = self._node, self._reach
        mesh, paths = node.mesh, node.paths.wanted.paths
        peers = mesh.peers, mesh.present, mesh.endpoints, node.own.underlay
        has_news = self._has_new_answers or peers != self._peers or paths is not self._paths
        if not has_news and (self._knows_routes or not reach.needs_routes):
            return
        holders = self._holders
        if peers != self._peers:
            holders = plan.holders(node.others, mesh.present, node.own.underlay, node.universes)
        reach.follow(holders, paths)
        if reach.needs_routes and not self._knows_routes:
            await self._read_routes()
        unreached = reach.unreached()
        others = (each for name, each in mesh.endpoints.items() if name != node.own.name)
        is_needed = bool(unreached) or any(each.tunnels_nodes for each in others)
        if is_needed and self._lacking is None:
            executor = self._router.threads.reconcile
            self._lacking = await run_in(executor, lambda: self._find_lacking(rules.NEEDED))
        self._report(unreached, is_needed=is_needed)
        before = self._holders, self._unreached, self._takes_part, self._peers is None
        self._holders, self._unreached = holders, unreached
        self._takes_part = is_needed and not self._lacking
        self._peers, self._paths, self._has_new_answers = peers, paths, False
        node.own.tunnel_nodes(is_needed=bool(unreached) and self._takes_part)
        is_changed = before != (holders, unreached, self._takes_part, False)
        if is_changed and (self._takes_part or self._share.firewall):
            self._router.reconciler.request()

    async def _read_routes(self) -> None:
        self._knows_routes = True
        try:
            found = await run_in(self._router.threads.reconcile, self._router.kernel.foreign_routes)
        except BaseException:
            self._knows_routes = False
            raise
        self._reach.learn_routes(found)

    def _report(self, unreached: frozenset[Prefix], *, is_needed: bool) -> None:
        nicknames = self._node.mesh.nicknames
        found = problems.describe(self._reach.obstacles(), lambda p: nicknames.get(p) or str(p))
        missing = problems.lacking(self._lacking or () if is_needed else ())
        self._node.problems.tell("node addresses", [*missing, *found])
        for address in sorted(unreached ^ self._unreached):
            way = "the tunnel" if address in unreached else "the underlay"
            log.info("new connections to the node %s take %s", address, way)
