"""Creates all parts and connects them."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from ipaddress import ip_network
from pathlib import Path

from weave.host.v1.host_pb2_grpc import add_HostServicer_to_server
from weave_host.collector import Collector
from weave_host.config import Config
from weave_host.containers import Containers
from weave_host.core.addresses import NAME_SERVER
from weave_host.core.names import Table
from weave_host.docker.daemon import Daemon
from weave_host.docker.driver import Driver
from weave_host.docker.forward_policy import ForwardPolicy
from weave_host.docker.restarts import ContainerRestarts
from weave_host.jobs import Jobs
from weave_host.names.clients import Clients
from weave_host.names.mesh import Mesh
from weave_host.names.own import OwnNames
from weave_host.names.resolver import Resolver
from weave_host.names.server import NameServer
from weave_host.names.upstream import read_upstreams
from weave_host.network import Network
from weave_host.podman.bridges import Bridges
from weave_host.podman.driver import Podman
from weave_host.podman.inspector import Inspector
from weave_host.podman.restarts import UnitRestarts
from weave_host.ports import Ports
from weave_host.service import HostService
from weave_model.errors import Conflict
from weave_nftables.monitor import Monitor
from weave_runtime.filesystem.host_files import FORWARDING_NOTE
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.network.http import HttpServer
from weave_runtime.rpc.client import connect
from weave_runtime.rpc.server import Server
from weave_runtime.tasks.background import BackgroundWork
from weave_runtime.tasks.retried import Retried


async def run(config: Config, supervisor: Supervisor) -> None:
    """Serves until the supervisor says stop. Raises DomainError if it cannot start."""
    async with contextlib.AsyncExitStack() as stack:
        gossip, ipam, router = [
            await stack.enter_async_context(connect(config.run_dir / name / "api.sock"))
            for name in ("gossip", "ipam", "router")
        ]
        domain = config.dns_domain if config.dns else ""
        network, table, jobs = Network(ipam, router), Table(domain), Jobs(supervisor)
        ports = Ports(stack.enter_context(Monitor()))
        containers, collector = Containers(network, ports, config.state_dir), Collector(network)
        docker = Daemon(network, containers, config.dns_domain)
        podman_socket = config.socket_path.with_name("podman.sock")
        bridges = Bridges(containers)
        stack.push_async_callback(bridges.close)
        podman = Podman(network, containers, collector, podman_socket, domain, bridges)
        own, mesh = OwnNames(containers, domain), Mesh(gossip, table)
        containers.listeners.append(
            lambda: mesh.set_own(own.entries(), own.claims()) if domain else mesh.set_own([], [])
        )

        resets = [docker.reset, podman.reset] if config.docker else [podman.reset]
        service = HostService(containers, own, table, mesh, jobs.problems, resets, BackgroundWork())
        server = Server(config.socket_path, group=config.socket_group, ready=str)
        server.add(add_HostServicer_to_server, service)
        await stack.enter_async_context(server)
        if config.http_addr:
            http = HttpServer(config.http_addr, ready=str, warnings=jobs.problems)
            try:
                await stack.enter_async_context(http)
            except Conflict as error:
                # Containers and names must work without it.
                Retried("serve health over HTTP").failed(error, is_lasting=True)

        # The jobs end before the channels that they use.
        stack.push_async_callback(supervisor.close)
        jobs.keep("published ports", ports.keeper)
        jobs.repeat("containers", containers.refresh)
        jobs.repeat("unused addresses", collector.collect, 10)
        jobs.repeat("own names", mesh.publish, 0.1)
        jobs.repeat("podman's plugin", podman.serve)
        jobs.repeat("podman's network", podman.install, 30)
        jobs.repeat("podman's units", UnitRestarts(network.readiness).arrange)
        policy = ForwardPolicy(config.run_dir / FORWARDING_NOTE)
        jobs.repeat("Docker's FORWARD policy", policy.arrange, 0.5)
        if config.docker:
            jobs.repeat("Docker's plugin", Driver(network, containers, collector).serve)
            jobs.repeat("Docker's events", docker.follow, 0.5)
            jobs.repeat("Docker's network", docker.arrange)
            jobs.repeat("Docker's restarts", ContainerRestarts(network.readiness).arrange)
        supervisor.start("readiness", network.readiness.follow())
        if domain:
            supervisor.start("peers", mesh.follow_peers())
            supervisor.start("names", mesh.follow_documents())
            second = str(config.dns_second_address or "")
            clients = Clients(containers, own, table, docker, bridges, second)
            inspector = Inspector(containers, domain)
            containers.listeners.append(clients.update)
            bridges.listeners += [clients.update, inspector.wake]
            jobs.repeat("podman's containers", inspector.inspect, 0.1)
            jobs.repeat("podman's names", bridges.follow, 0.2)
            jobs.repeat("Docker's names", clients.check, 5)
            _start_dns(jobs, Resolver(table, clients, mesh.is_complete), network, config)
        await supervisor.stopped()


def _start_dns(jobs: Jobs, resolver: Resolver, network: Network, config: Config) -> None:
    async def configure() -> None:
        resolver.upstreams = read_upstreams(Path("/etc/resolv.conf"))
        resolver.ranges = [ip_network(each.universe) for each in await network.families()]

    async def serve(address: str) -> None:
        async with NameServer(resolver).listening(address, 53):
            await asyncio.Future()

    jobs.repeat("DNS settings", configure, 5)
    jobs.repeat("DNS", partial(serve, NAME_SERVER))
    if second := config.dns_second_address:
        jobs.repeat("DNS at the second address", partial(serve, str(second)))
