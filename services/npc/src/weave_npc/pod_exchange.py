"""Publishes the pods of this node in the mesh, and reads those of other nodes there."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

from weave.gossip.v1.gossip_pb2_grpc import GossipStub
from weave_npc.config import Config, PodSource
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.facts import Pod
from weave_npc.publisher import Publisher
from weave_runtime.client import connect

if TYPE_CHECKING:
    from weave_npc.remote_pods import RemotePods


class PodExchange:
    """Every node publishes its pods, because other nodes may read them from the mesh."""

    def __init__(
        self,
        config: Config,
        enforcement: Enforcement,
        own_pods: Callable[[], tuple[Pod, ...]],
        on_change: Callable[[], None],
    ) -> None:
        """`on_change` is called when pods of other nodes have changed."""
        self._channels = [connect(config.run_dir / "gossip/api.sock")]
        gossip = GossipStub(self._channels[0])
        self._publisher = Publisher(gossip, config.kube_node, own_pods)
        # None: this node reads all pods from the API server.
        self.remote_pods: RemotePods | None = None
        if config.pod_source is PodSource.MESH:
            # The other source does not need the pods of the mesh.
            from weave.ipam.v1.ipam_pb2_grpc import IpamStub
            from weave_npc.remote_pods import RemotePods

            self._channels.append(connect(config.run_dir / "ipam/api.sock"))
            ipam = IpamStub(self._channels[1])
            self.remote_pods = RemotePods(gossip, ipam, enforcement, on_change, config.kube_node)

    async def run(self) -> None:
        """Publishes and reads until it is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._publisher.run())
            if self.remote_pods is not None:
                tasks.create_task(self.remote_pods.follow())

    async def synced(self) -> None:
        """Returns when the pods of other nodes are known."""
        if self.remote_pods is not None:
            await self.remote_pods.synced()

    def missing(self) -> str:
        """What is still unknown of the pods of other nodes. Empty: nothing."""
        return self.remote_pods.missing() if self.remote_pods is not None else ""

    def request(self) -> None:
        """Publishes soon, because a pod of this node has changed. Never blocks."""
        self._publisher.request()

    async def close(self) -> None:
        """Closes the channels. No task may run any more."""
        async with AsyncExitStack() as stack:
            for channel in self._channels:
                stack.push_async_callback(channel.close)
