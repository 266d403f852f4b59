"""Creates the parts of ipam that serve others, and runs them until the process must stop."""

from __future__ import annotations

from contextlib import AsyncExitStack

from weave.ipam.v1.ipam_pb2_grpc import add_IpamServicer_to_server
from weave_ipam.config import Config
from weave_ipam.service.metrics import collector
from weave_ipam.service.servicer import IpamService
from weave_ipam.start.node import Node
from weave_runtime.lifecycle import preflight
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.metrics.metrics_port import MetricsPort
from weave_runtime.network.http import HttpServer
from weave_runtime.rpc.server import Server


async def run(config: Config, supervisor: Supervisor) -> None:
    """Serves until the process must stop."""
    await preflight.wait(config, "ipam")
    async with AsyncExitStack() as stack:
        node = Node(config, supervisor)
        stack.push_async_callback(node.close)
        stack.push_async_callback(supervisor.close)
        server = Server(config.socket_path, group=config.socket_group, ready=node.reason)
        service = IpamService(node, state_dir=config.state_dir, hold_file=config.hold_file)
        server.add(add_IpamServicer_to_server, service)
        await stack.enter_async_context(server)
        if config.http_addr:
            http = HttpServer(
                config.http_addr,
                ready=node.reason,
                metrics=lambda: collector(node.status, node.latency),
                problems=service.problems,
            )
            await stack.enter_async_context(http)
        if config.metrics_addr:
            port = MetricsPort(config.metrics_addr, config.metrics_of)
            supervisor.start("metrics port", port.stand_in(config.gossip_path))
        supervisor.start("start", node.start())
        await supervisor.stopped()
