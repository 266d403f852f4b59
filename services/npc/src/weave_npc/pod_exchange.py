"""Publishes the pods of this node in the mesh, and reads those of other nodes there."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress

from weave.gossip.v1.gossip_pb2_grpc import GossipStub
from weave.ipam.v1.ipam_pb2_grpc import IpamStub
from weave_npc.cluster import Cluster
from weave_npc.config import Config, PodSource
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.non_pods import NonPods
from weave_npc.pod_space import PodSpace
from weave_npc.publisher import Publisher
from weave_npc.remote_pods import RemotePods
from weave_runtime.client import connect

# Until the mesh has answered, Deny rules stop the pods that only it knows. But policies must also
# follow the API server while gossip or ipam is down.
_PATIENCE_S = 3.0


class PodExchange:
    """Other nodes read whole pods from the mesh, or only their addresses."""

    def __init__(
        self,
        config: Config,
        enforcement: Enforcement,
        cluster: Cluster,
        on_change: Callable[[], None],
    ) -> None:
        """`on_change` is called when pods of other nodes have changed."""
        self._channels = [connect(config.run_dir / f"{n}/api.sock") for n in ("gossip", "ipam")]
        gossip, self._ipam = GossipStub(self._channels[0]), IpamStub(self._channels[1])
        self._world = enforcement.world
        self._on_change = on_change
        self.needs_mesh = config.pod_source is PodSource.MESH
        self.non_pods = NonPods()
        self._publisher = Publisher(
            gossip, config.kube_node, cluster.own_pods, self.non_pods.addresses
        )
        early = None if self.needs_mesh else cluster.early_addresses
        self.remote_pods = RemotePods(
            gossip, self._ipam, enforcement, self._heard, config.kube_node, early
        )
        self._space = PodSpace(
            config.state_dir, enforcement, self.remote_pods, cluster.nodes.plain_hosts, on_change
        )

    async def run(self) -> None:
        """Publishes and reads until it is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.remote_pods.follow())
            tasks.create_task(self._space.run())
            # Until then the last document stays, and no pod can get an address.
            await self.non_pods.load(self._ipam)
            await self._publisher.run()

    async def synced(self) -> None:
        """Returns when the pods of other nodes are known."""
        if self.needs_mesh:
            await self.remote_pods.synced()
        elif self._world.denying:
            with suppress(TimeoutError):
                async with asyncio.timeout(_PATIENCE_S):
                    await self.remote_pods.synced()
        self._space.update()

    def missing(self) -> str:
        """What is still unknown of the pods of other nodes. Empty: nothing."""
        return self.remote_pods.missing() if self.needs_mesh else ""

    def request(self) -> None:
        """Publishes soon, because a pod or a node has changed. Never blocks."""
        self._publisher.request()
        self._space.request()

    async def close(self) -> None:
        """Closes the channels. No task may run any more."""
        async with AsyncExitStack() as stack:
            for channel in self._channels:
                stack.push_async_callback(channel.close)

    def _heard(self) -> None:
        self._space.request()
        self._on_change()
