"""The policies of one node, put together."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from socket import if_nameindex
from typing import TYPE_CHECKING

from weave_kubernetes.api import ApiClient
from weave_kubernetes.lost_policies import LostPolicies
from weave_model.attachment import AttachmentKey, Workload
from weave_model.errors import NotReady
from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Prefix
from weave_nftables.monitor import Monitor
from weave_npc.cluster.events import EventWriter
from weave_npc.config import Config
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.pods.watches import ALL
from weave_npc.flows.drops import Drops
from weave_npc.kernel.blocked import BlockedReader
from weave_npc.kernel.connections import Connections
from weave_npc.kernel.drop_log import DropLog
from weave_npc.kernel.lost_ends import LostEnds
from weave_npc.kernel.table import PolicyTable
from weave_npc.pods.driver import PodDriver
from weave_npc.policies.futile import FutilePolicies
from weave_npc.policies.losses import report_losses
from weave_npc.policies.problem_events import tell_problems
from weave_npc.policies.staged_reports import tell_staged
from weave_npc.policies.unenforced import report_unenforced
from weave_npc.service.chart_values import ChartValues
from weave_npc.service.cluster import Cluster
from weave_npc.service.recording import Recording
from weave_npc.table.cutter import Cutter
from weave_npc.table.fallback_file import FallbackFile
from weave_npc.table.gaps import Gaps
from weave_npc.table.settler import Settler
from weave_npc.table.table_thread import TableInKernel
from weave_npc.table.writer import Writer
from weave_runtime.lifecycle import memory
from weave_runtime.store import Store

if TYPE_CHECKING:
    from weave_npc.domain_names.enforcer import DomainNames
    from weave_npc.policies.preview import Preview
    from weave_policy.files.manifests import Document


@dataclass(frozen=True, slots=True)
class KernelAccess:
    """Opens what the service reads and changes in the kernel. Each part does this in its own
    thread."""

    table: Callable[[], TableInKernel] = PolicyTable
    drop_log: Callable[[], DropLog] = DropLog
    connections: Callable[[], Connections] = Connections
    blocked: Callable[[], BlockedReader] = BlockedReader
    # It runs in the event loop.
    monitor: Callable[[], Monitor] = Monitor
    lost_ends: Callable[[], LostEnds] = LostEnds


class PolicyNode:
    """Everything behind the service. Belongs to one event loop."""

    def __init__(
        self,
        config: Config,
        api: ApiClient,
        store: Store,
        rng: random.Random,
        kernel: KernelAccess | None = None,
    ) -> None:
        kernel = kernel or KernelAccess(table=lambda: PolicyTable(config.migration_from))
        self._is_migrating = bool(config.migration_from)
        self.api = api
        self.name = config.kube_node
        self.enforcement = Enforcement(strict_node_egress=config.strict_node_egress)
        interval_s = config.verify_interval.total_seconds()
        self.cutter = Cutter(self.enforcement, kernel.connections)
        self._monitor = kernel.monitor()
        self.writer = Writer(
            self.enforcement,
            self._monitor,
            kernel.table,
            FallbackFile(config.run_dir),
            interval_s,
            rng,
            self.cutter.request,
            self._start_names,
        )
        self._futile = FutilePolicies(self.enforcement.world)
        self.pods = PodDriver(
            config,
            api,
            store,
            self.enforcement,
            self._plain_hosts,
            self._take_change,
            rng,
        )
        self.cluster = Cluster(api, self.enforcement, self.pods, rng, config)
        self.lost = LostPolicies(api, self.name, "npc")
        self.values = ChartValues(config, api)
        self.drops = Drops(self.enforcement, kernel.drop_log, kernel.blocked)
        self._settler = Settler(self.enforcement, self.writer, kernel.lost_ends, self.drops)
        parts = self.enforcement, self.cutter, self.writer, self._monitor
        self.recording = Recording(config, api, *parts, self._pod_ranges)
        self._config = config
        self._rng = rng
        self._events = EventWriter(api, self.name)
        self.gaps = Gaps(self._events, self.name)
        self.writer.on_gap = self.gaps.add
        self._tasks = asyncio.TaskGroup()
        # None until a policy names a domain.
        self.names: DomainNames | None = None
        self._is_loaded = False
        # One at a time: each needs memory for two copies of the cluster's facts.
        self._previewing = asyncio.Lock()

    async def run(self) -> None:
        """Enforces until it is cancelled. Until all objects are known the table stays as found."""
        self._monitor.start()
        async with self._tasks as tasks:
            self.cluster.nodes.load()
            tasks.create_task(self.cluster.nodes.follow())
            tasks.create_task(self.cluster.follow())
            tasks.create_task(self.pods.run(self.cluster.has_nodes))
            tasks.create_task(self.values.follow(self._take_values))
            await self.values.is_read.wait()
            await self.cluster.synced()
            await self.pods.synced()
            memory.settle()
            self._is_loaded = True
            tasks.create_task(self.writer.run())
            tasks.create_task(self.drops.run())
            tasks.create_task(self.cutter.run())
            tasks.create_task(self._settler.run())
            self.recording.follow(self.values, tasks)
            events = self._events
            tasks.create_task(events.run())
            policies, world = self.cluster.policies, self.enforcement.world
            knows_all = self._knows_all_pods
            tasks.create_task(
                tell_problems(policies, world, events, self.name, knows_all, self._rng)
            )
            tasks.create_task(self._futile.run(policies, self.pods.watches.host_pods))
            tasks.create_task(report_unenforced(self.api, policies, self.name, world))
            tasks.create_task(report_losses(self.cluster.cluster_policies, self.lost))
            tasks.create_task(tell_staged(policies, self.drops, events, self.name))

    async def close(self) -> None:
        """Ends the work. The table stays in force, except after a reset in a migration."""
        # Old pods live on after `weave reset`, and must not keep policies that nothing updates.
        is_reset = self._is_migrating and FOOTPRINT.bridge not in dict(if_nameindex()).values()
        self._monitor.close()
        await self.writer.close(remove_table=is_reset)
        await self.recording.close(remove_table=is_reset)
        if is_reset and self.names:
            self.names.times.remove()
        await self.pods.close()

    def not_ready(self) -> str:
        """Why policies would not apply to a new pod; empty: they would."""
        if missing := self.pods.missing(self.cluster.missing()):
            return f"waiting for {missing}"
        return self.writer.failure

    async def admit(
        self, key: AttachmentKey, workload: Workload, addresses: tuple[Prefix, ...]
    ) -> None:
        """Returns when the policies of a pod are in the kernel. Raises NotReady, and Aborted if
        the interface is retired in the meantime."""
        is_pod = bool(workload.namespace and workload.name)
        if is_pod:
            self.require_policies()
        # No policy can select anything else, and Deny rules must not take it for an unknown pod.
        await self.pods.add(key, workload if is_pod else None, addresses)
        try:
            if is_pod:
                await self.cluster.intake.settled(workload.namespace)
                # In parallel: the store takes about as long as the kernel.
                await asyncio.gather(self.writer.settled(), self.pods.stored.save())
        finally:
            # Afterwards, because gossip needs CPU time for it.
            self.pods.changed()

    def require_policies(self) -> None:
        """Raises NotReady while not all policies are known."""
        if not self._is_loaded:
            raise NotReady(self.not_ready())

    async def preview(
        self, documents: Iterable[Document], namespace: str, *, delete: bool
    ) -> Preview:
        """What policies from a file would change. Raises Invalid, Absent and NotReady."""
        from weave_npc.domain_names.pod_resolvers import caches
        from weave_npc.policies.preview import OnHost, preview
        from weave_policy.files.manifests import read_manifests
        from weave_runtime.tasks.cancelling import in_thread

        self.require_policies()
        async with self._previewing:
            manifests = await in_thread(lambda: read_manifests(documents, namespace))
            parts = self.cutter.involving(self.enforcement.local)
            running = [each async for part in parts for each in part]
            on_host = OnHost(list(self.pods.watches.host_pods()), caches())
            return await preview(self.enforcement.world, manifests, running, on_host, delete=delete)

    async def retire(self, key: AttachmentKey) -> None:
        """Forgets an interface. An unknown one changes nothing."""
        await self.pods.delete(key)

    def _take_change(self) -> None:
        self.writer.request()
        self._futile.request()

    def _knows_all_pods(self) -> bool:
        """The mesh has no pods with hostNetwork."""
        return ALL in self.pods.directory.wanted

    def _take_values(self) -> None:
        self.cluster.policies.allow_staging(self.values.staging)
        self.writer.request()
        if self.names:
            self.names.trust(self.values.name_servers)
        if self._is_loaded:
            self.recording.follow(self.values, self._tasks)

    def _pod_ranges(self) -> Iterable[Prefix]:
        rings = self.pods.directory.documents.rings.values()
        return [ring.universe for ring in rings] or self.enforcement.world.pod_space.blocks

    def _plain_hosts(self) -> set[str]:
        return self.cluster.nodes.plain_hosts()

    async def _start_names(self) -> None:
        """Listens for DNS answers before the first rule with a domain name is in the kernel."""
        if not self.enforcement.world.naming or (self.names and self.names.is_active):
            return
        from weave_npc.domain_names.enforcer import DomainNames

        parts = self.enforcement, self.cluster.policies, self.writer, self.cutter, self._events
        self.names = self.names or DomainNames(self._config, self.api, *parts)
        self.names.trust(self.values.name_servers)
        await self.names.start()
        self._tasks.create_task(self.names.run())
