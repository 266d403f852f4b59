"""Creates all parts of npc, connects them, and runs them until the process must stop."""

from __future__ import annotations

import os
import random
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

from weave.npc.v1.npc_pb2_grpc import add_NpcServicer_to_server
from weave_kubernetes.api import ApiClient
from weave_npc.config import Config
from weave_npc.flows import flow_log
from weave_npc.pods.admitted import STATE_FORMAT, prepare
from weave_npc.service.assembly import PolicyNode
from weave_npc.service.service import NpcService, open_flows
from weave_npc.table import old_bridge
from weave_runtime.lifecycle import preflight
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.network.http import HttpServer
from weave_runtime.observability import otlp_variables
from weave_runtime.observability.exports import Signal
from weave_runtime.rpc.server import Server
from weave_runtime.store import open_store

if TYPE_CHECKING:
    from prometheus_client.registry import Collector


async def run(config: Config, supervisor: Supervisor) -> None:
    """Serves until the process must stop."""
    await preflight.wait(config, "npc")
    api = ApiClient.in_cluster(os.environ)
    async with AsyncExitStack() as stack:
        store = await open_store(
            config.store_url,
            config.state_dir,
            owner=f"npc:{config.kube_node}",
            own_format=STATE_FORMAT,
        )
        stack.push_async_callback(store.close)
        await prepare(store, config.state_dir)
        node = PolicyNode(config, api, store, random.Random())
        stack.push_async_callback(node.close)
        stack.push_async_callback(supervisor.close)
        server = Server(config.socket_path, group=config.socket_group, ready=node.not_ready)
        service = NpcService(node, config.state_dir)
        server.add(add_NpcServicer_to_server, service)
        await stack.enter_async_context(server)
        if config.http_addr:
            http = HttpServer(
                config.http_addr,
                ready=node.not_ready,
                metrics=lambda: _collector(node),
                problems=service.problems,
            )
            await stack.enter_async_context(http)
        supervisor.start("policies", node.run())
        if old := config.migration_from:
            world, own = node.enforcement.world, node.pods.directory.own.published
            supervisor.start(
                "old bridge",
                old_bridge.check(old, lambda: tuple(own.values()) if world.policies else ()),
            )
        if Signal.FLOWS in config.otlp_signals and otlp_variables.collector(
            "logs", config.otlp_endpoint
        ):
            supervisor.start("flows for the collector", flow_log.send(open_flows(node)))
        await supervisor.stopped()


def _collector(node: PolicyNode) -> Collector:
    from weave_npc.metrics import PolicyCollector

    return PolicyCollector(node)
