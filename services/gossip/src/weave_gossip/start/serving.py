"""These steps open the gRPC socket, and the HTTP ports for health and metrics."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import AsyncExitStack
from functools import partial
from typing import TYPE_CHECKING

from weave.gossip.v1 import gossip_pb2_grpc, secrets_pb2_grpc
from weave_gossip.config import Config
from weave_gossip.driver.views import Views
from weave_gossip.network.tcp_network import TcpNetwork
from weave_gossip.service.secret_service import SecretService
from weave_gossip.service.servicer import CoordinationService, GossipService
from weave_gossip.start.parts import Core
from weave_gossip.start.peer import Identity
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.metrics.metrics_port import MetricsPort
from weave_runtime.network.http import HttpServer
from weave_runtime.rpc.coordination import Coordination
from weave_runtime.rpc.server import Server

if TYPE_CHECKING:
    from prometheus_client.registry import Collector

    from weave_gossip.kubernetes.cluster import Cluster


def make_service(
    config: Config, identity: Identity, core: Core, network: TcpNetwork, cluster: Cluster | None
) -> GossipService:
    """Creates the gRPC service of the mesh."""
    views = core.views
    deleted = cluster.deleted if cluster else _no_nodes
    shared = partial(cluster.shared_address, views) if cluster else str
    return GossipService(
        core.driver,
        views,
        identity.settings,
        network,
        deleted,
        config.state_dir,
        shared,
        config.metrics_of,
        partial(cluster.unreached, views) if cluster else tuple,
    )


def start_metrics_port(config: Config, supervisor: Supervisor) -> None:
    """Serves the metrics of all services of the node, if an option names a port."""
    if config.metrics_addr:
        metrics_port = MetricsPort(config.metrics_addr, config.metrics_of)
        supervisor.start("metrics port", metrics_port.serve())


async def serve(
    config: Config,
    identity: Identity,
    core: Core,
    gossip: GossipService,
    coordination: Coordination,
    cluster: Cluster | None,
    stack: AsyncExitStack,
) -> None:
    """Answers calls and probes from now on, until `stack` closes."""
    driver = core.driver
    secrets = SecretService(identity.credentials if config.is_protected else ())
    why_not_joined = partial(cluster.why_not_joined, core.views) if cluster else str
    is_local = config.coordination.partition(":")[0] in ("", "file")
    service = CoordinationService(coordination, is_local=is_local)

    def ready() -> str:
        return driver.store_error or driver.ask(lambda mesh: mesh.queries.collision())

    def metrics() -> Collector:
        from weave_gossip.service.metrics import MeshCollector

        return MeshCollector(driver, is_encrypted=config.is_protected)

    server = Server(config.socket_path, group=config.socket_group, ready=ready)
    server.add(gossip_pb2_grpc.add_GossipServicer_to_server, gossip)
    server.add(gossip_pb2_grpc.add_CoordinationServicer_to_server, service)
    server.add(secrets_pb2_grpc.add_SecretsServicer_to_server, secrets, is_listed=False)
    await stack.enter_async_context(server)
    if config.http_addr:
        http = HttpServer(
            config.http_addr,
            ready=lambda: ready() or why_not_joined(),
            metrics=metrics,
            problems=gossip.problems,
        )
        await stack.enter_async_context(http)


async def _no_nodes(_names: Iterable[str], _views: Views) -> list[str]:
    """Without Kubernetes it is not known which nodes were deleted."""
    return []
