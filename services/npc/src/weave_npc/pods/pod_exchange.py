"""Publishes the pods of this node in the mesh, and reads those of other nodes there."""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress

from weave.gossip.v1.gossip_pb2_grpc import GossipStub
from weave.ipam.v1.ipam_pb2_grpc import IpamStub
from weave_kubernetes.api import ApiClient
from weave_npc.config import Config, PodSource
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.pods.auto_source import AutoSource
from weave_npc.pods.cluster import Cluster
from weave_npc.pods.non_pods import NonPods
from weave_npc.pods.pod_space import PodSpace
from weave_npc.pods.publisher import Publisher
from weave_npc.pods.publisher_annotation import PublisherAnnotation
from weave_npc.pods.remote_pods import RemotePods
from weave_runtime.client import connect

# Until the mesh has answered, Deny rules stop the pods that only it knows. But policies must also
# follow the API server while gossip or ipam is down.
_PATIENCE_S = 3.0

log = logging.getLogger(__name__)


class PodExchange:
    """Other nodes read whole pods from the mesh, or only their addresses."""

    def __init__(
        self,
        config: Config,
        api: ApiClient,
        enforcement: Enforcement,
        cluster: Cluster,
        on_change: Callable[[], None],
        rng: random.Random,
    ) -> None:
        """`on_change` is called when pods of other nodes have changed."""
        self._channels = [connect(config.run_dir / f"{n}/api.sock") for n in ("gossip", "ipam")]
        gossip, self._ipam = GossipStub(self._channels[0]), IpamStub(self._channels[1])
        self._world = enforcement.world
        self._on_change = on_change
        self._config = config
        self._cluster = cluster
        self.non_pods = NonPods()
        self._publisher = Publisher(
            gossip,
            config.kube_node,
            cluster.own_pods,
            self.non_pods.addresses,
            cluster.retired_pods,
            is_only_source=config.usable_pod_source is PodSource.MESH,
        )
        self._annotation = PublisherAnnotation(api, gossip, self._world, config.kube_node)
        self.remote_pods = RemotePods(
            gossip, self._ipam, enforcement, self._heard, config.kube_node
        )
        self._auto: AutoSource | None = None
        if config.usable_pod_source is PodSource.AUTO:
            self._auto = AutoSource(
                config.kube_node, self._world, cluster, self.remote_pods, gossip, on_change, rng
            )
        cluster.on_other_source = self._follow_source
        self._follow_source()
        self._space = PodSpace(
            config.state_dir, enforcement, self.remote_pods, cluster.nodes.plain_hosts, on_change
        )

    @property
    def source(self) -> PodSource:
        """Where the pods of other nodes come from now: API or MESH."""
        return PodSource.API if self._cluster.has_all_pods else PodSource.MESH

    @property
    def source_reason(self) -> str:
        """Why they come from there."""
        if self._auto is not None:
            return self._auto.reason
        return "a migration is running" if self._config.migration_from else "as configured"

    async def run(self) -> None:
        """Publishes and reads until it is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.remote_pods.follow())
            tasks.create_task(self._space.run())
            if self._auto is not None:
                tasks.create_task(self._auto.run())
            else:
                log.info("pod source is %s: %s", self.source.value, self.source_reason)
            # Until then the last document stays, and no pod can get an address.
            await self.non_pods.load(self._ipam)
            # No document has the pods of an old network.
            if not self._config.migration_from:
                tasks.create_task(self._annotate())
            await self._publisher.run()

    async def synced(self) -> None:
        """Returns when the pods of other nodes are known."""
        if self._auto is not None:
            await self._auto.is_settled.wait()
        if self._config.pod_source is PodSource.MESH:
            await self.remote_pods.synced()
        elif self._world.denying:
            with suppress(TimeoutError):
                async with asyncio.timeout(_PATIENCE_S):
                    await self.remote_pods.synced()
        self._space.update()

    def missing(self) -> str:
        """What is still unknown of the pods of other nodes. Empty: nothing."""
        if self._auto is not None and not self._auto.is_settled.is_set():
            return self.remote_pods.missing() or "the pods of other nodes"
        return self.remote_pods.missing() if self._config.pod_source is PodSource.MESH else ""

    def request(self) -> None:
        """Publishes soon, because a pod or a node has changed. Never blocks."""
        self._publisher.request()
        self._annotation.request()
        self._space.request()
        if self._auto is not None:
            self._auto.request()

    async def close(self) -> None:
        """Closes the channels. No task may run any more."""
        async with AsyncExitStack() as stack:
            for channel in self._channels:
                stack.push_async_callback(channel.close)

    async def _annotate(self) -> None:
        # All nodes would watch a new node that is named long before its document reaches them.
        await self.remote_pods.synced()
        await self._annotation.run()

    def _follow_source(self) -> None:
        if self._cluster.has_all_pods:
            self.remote_pods.give_addresses(self._cluster.early_addresses)
            return
        if self._auto is not None:
            self._auto.believe()
        self.remote_pods.give_pods()

    def _heard(self) -> None:
        if self._auto is not None:
            self._auto.request()
        self._space.request()
        self._on_change()
