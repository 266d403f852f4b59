"""Creates all parts of the router, connects them, and runs them until the process must stop."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from weave.gossip.v1.gossip_pb2_grpc import GossipStub
from weave.gossip.v1.secrets_pb2_grpc import SecretsStub
from weave.ipam.v1.ipam_pb2_grpc import IpamStub
from weave.router.v1.router_pb2_grpc import add_RouterServicer_to_server
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_nftables.monitor import Monitor
from weave_router.attach.pod_names import restore_pod_names
from weave_router.checks import filter_check, leftovers
from weave_router.checks.data_path_check import DataPathCheck
from weave_router.checks.kernel_options import KernelOptions
from weave_router.checks.manager_check import ManagerCheck
from weave_router.checks.port_check import PortCheck
from weave_router.checks.probe_place import ProbePlace
from weave_router.config import Config
from weave_router.core.errors import KernelRefused
from weave_router.core.paths.path_choice import Reach
from weave_router.core.paths.probes import ProbeKind
from weave_router.core.planner.inputs import Endpoint
from weave_router.features.deleted_pods.feature import DeletedPods
from weave_router.features.egress import chart_values
from weave_router.features.egress.feature import Egress
from weave_router.features.fast_path.feature import FastPath
from weave_router.features.fast_path.kernel.api import Datapath
from weave_router.features.fast_path.kernel.holder import HeldPrograms
from weave_router.features.host_ports.feature import HostPorts
from weave_router.features.limits.feature import Limits
from weave_router.features.limits.watch import open_alarm
from weave_router.features.migration.feature import Migration
from weave_router.features.multicast.feature import Multicast
from weave_router.features.node_addresses.feature import NodeAddresses
from weave_router.features.taken_ports.feature import TakenPorts
from weave_router.features.too_big.feature import TooBigErrors
from weave_router.features.too_big.kernel import open_errors
from weave_router.kernel.event_source import Concern
from weave_router.kernel.firewall.features import lacking
from weave_router.kernel.firewall.nftables import Nftables
from weave_router.kernel.linux import LinuxKernel
from weave_router.kernel.pods.lone_pods import warn_of_lone_pods
from weave_router.kernel.probes.direct_echo import DatagramEcho, SynEcho
from weave_router.kernel.probes.echo import EchoSocket
from weave_router.kernel.probes.pod_echo import PodEcho
from weave_router.kernel.probes.trial_socket import TrialSocket
from weave_router.node import codec, documents, inputs, new_peer
from weave_router.node.documents import TOPIC_ENDPOINTS, TOPIC_PATHS, Publisher, follow_documents
from weave_router.node.feature import Feature
from weave_router.node.problems import Problem
from weave_router.node.records import STATE_FORMAT, Records, prepare
from weave_router.reconcile.driver import Echo
from weave_router.reconcile.first_policy import FirstPolicy
from weave_router.reconcile.policy_fallback import PolicyFallback
from weave_router.reconcile.withdrawn_peers import WithdrawnPeers
from weave_router.router import Router
from weave_router.service.answers.connection_tracer import ConnectionTracer
from weave_router.service.answers.firewall_reader import FirewallReader
from weave_router.service.answers.translator import Translator
from weave_router.service.questions import answer_questions
from weave_router.service.servicer import RouterService
from weave_runtime.filesystem import cluster_ranges
from weave_runtime.lifecycle import preflight
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.network.http import HttpServer
from weave_runtime.rpc.client import connect
from weave_runtime.rpc.server import Server
from weave_runtime.store import open_store

if TYPE_CHECKING:
    from prometheus_client.registry import Collector

    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

log = logging.getLogger(__name__)


def features(
    router: Router, live: chart_values.Live, datapath: Datapath, nft: Nftables | None = None
) -> list[Feature]:
    """All features, in the order in which they start and are reset. Without `nft`, no rule logs."""
    limits = Limits(router, open_alarm(nft) if nft else None)
    return [
        Migration(router),
        limits,
        FastPath(router, datapath),
        Egress(router, live),
        HostPorts(router),
        Multicast(router, limits.report),
        TooBigErrors(router, open_errors(nft) if nft else None),
        DeletedPods(router),
        TakenPorts(router),
        NodeAddresses(router, partial(lacking, nft) if nft else lambda _: []),
    ]


async def run(config: Config, supervisor: Supervisor) -> None:
    """Runs the service until it is asked to stop. Raises DomainError if it cannot continue."""
    await preflight.wait(config, "router")
    name = await new_peer.decided_name(config)
    if config.asks_gossip(config.ipalloc_range):
        config = replace(config, ipalloc_range=await cluster_ranges.pod_ranges(config.run_dir))
    # Only now are the ranges certain.
    config, live = await chart_values.first(config)
    async with AsyncExitStack() as stack:
        options = KernelOptions()
        stack.enter_context(options.explaining())
        kernel = _open_kernel(config)
        stack.callback(kernel.close)
        store = await open_store(
            config.store_url,
            config.state_dir,
            owner=config.store_owner,
            own_format=STATE_FORMAT,
        )
        await stack.enter_async_context(store)
        await prepare(store, config.state_dir)
        if name:
            await new_peer.leave_former_state(store, config, name)
        records = Records(store)
        supervisor.start("records", records.run())
        monitor = stack.enter_context(Monitor())
        router = Router(config, kernel, records, monitor)
        programs = HeldPrograms(config.programs, kernel.nft)
        router.node.features = features(router, live, programs, kernel.nft)
        stack.push_async_callback(router.close)
        supervisor.start("kernel options", options.report(router.node.problems))
        fallback = PolicyFallback(config.run_dir, router.node.problems, monitor)
        supervisor.start("policy fallback", fallback.run())
        supervisor.start("first policy", FirstPolicy(config.run_dir, router.node).run())
        await router.start()
        server = Server(config.socket_path, group=config.socket_group, ready=router.not_ready)
        pods = kernel.probe_pods()
        place = ProbePlace(router.node, kernel, pods, router.attacher.locks)
        tracer = ConnectionTracer(router.node.attachments, place.turn, kernel.connections())
        translator = Translator(place, pods)
        service = RouterService(router, translator, tracer, FirewallReader(), config.state_dir)
        server.add(add_RouterServicer_to_server, service)
        await stack.enter_async_context(server)
        if config.http_addr:
            http = HttpServer(
                config.http_addr,
                ready=router.not_ready,
                warnings=lambda: [p.text for p in router.node.problems if not p.stops_pods],
                metrics=lambda: _metrics(router),
                problems=service.problems,
            )
            await stack.enter_async_context(http)
        ipam_channel = connect(config.run_dir / "ipam" / "api.sock")
        gossip_channel = connect(config.run_dir / "gossip" / "api.sock")
        await stack.enter_async_context(ipam_channel)
        await stack.enter_async_context(gossip_channel)
        ipam, gossip = IpamStub(ipam_channel), GossipStub(gossip_channel)
        await router.watch_kernel()
        supervisor.start("cluster", inputs.follow_cluster(router.node, config.run_dir))
        supervisor.start("sweeper", router.attacher.sweeper.run())
        supervisor.start("sandboxes", router.sandboxes.run())
        supervisor.start("sandbox paths", router.sandboxes.follow_paths())
        # It must listen before the first round reads the kernel.
        supervisor.start("tables", router.events.keeper.run())
        supervisor.start("reconcile", router.reconciler.run())
        supervisor.start("host", router.host.follow())
        secrets = SecretsStub(gossip_channel)
        supervisor.start("secrets", inputs.follow_secrets(router.node, secrets))
        may_be_new = partial(new_peer.may_be_new, config)
        supervisor.start("peers", inputs.follow_peers(router.node, gossip, may_be_new))
        supervisor.start("withdrawn", WithdrawnPeers(config.run_dir, router.node, gossip).run())
        supervisor.start("ring", inputs.follow_ring(router.node, ipam))
        supervisor.start("overlay address", inputs.follow_overlay_address(router.node, ipam))
        repairs = router.sandboxes.repairs
        supervisor.start("pod names", restore_pod_names(router.node, repairs, ipam))
        for feature in router.node.features:
            supervisor.start(type(feature).__name__, feature.run(gossip, ipam))
        supervisor.start("questions", answer_questions(service, gossip))
        endpoint = Publisher(gossip, TOPIC_ENDPOINTS, lambda: documents.endpoint(router.node))
        supervisor.start("endpoint", endpoint.run())
        _start_checks(supervisor, router, place, translator)
        _find_paths(config, supervisor, router, gossip, pods.echo)
        if not router.node.data_path.inherits:
            supervisor.start("lone pods", warn_of_lone_pods())
        await supervisor.stopped()


def _open_kernel(config: Config) -> LinuxKernel:
    try:
        return LinuxKernel(config.proc_sys, config.sleeve_socket)
    except OSError as error:
        raise KernelRefused(
            f"cannot reach the kernel's network: {error}; the router needs CAP_NET_ADMIN and "
            "libnftables (Debian package libnftables1)"
        ) from error


def _start_checks(
    supervisor: Supervisor, router: Router, place: ProbePlace, translator: Translator
) -> None:
    node, signals = router.node, router.node.signals
    ports = PortCheck(node, translator.translate)
    signals.resynced.connect(lambda _: ports.request())
    supervisor.start("ports", ports.run())
    managers = ManagerCheck(node)
    signals.kernel_changed.connect(lambda _: managers.request())
    supervisor.start("network managers", managers.run())
    supervisor.start("reverse path filter", filter_check.report(node))
    data_path = DataPathCheck(node, place, router.reconciler.settled)
    signals.standing.connect(data_path.request)
    signals.applied.connect(lambda _: None if node.data_path.probe_ports else data_path.request())
    signals.kernel_changed.connect(lambda c: data_path.request() if Concern.STATE in c else None)
    router.driver.report.on_states = data_path.request
    supervisor.start("data path", data_path.run())
    if router.config.kube_node:
        supervisor.start("leftovers", leftovers.report(node))


def _metrics(router: Router) -> Collector:
    from weave_router.service.metrics import RouterCollector

    return RouterCollector(router)


def _find_paths(
    config: Config,
    supervisor: Supervisor,
    router: Router,
    gossip: GossipAsyncStub,
    pod_echo: PodEcho,
) -> None:
    node = router.node
    echoes: dict[ProbeKind, Echo] = {ProbeKind.POD: pod_echo}
    try:
        echoes[ProbeKind.IPV4_TUNNEL] = EchoSocket(Family.IPV4, config.proc_sys)
        if node.host.has_ipv6:
            echoes[ProbeKind.TUNNEL] = EchoSocket(Family.IPV6, config.proc_sys)
        if config.direct:
            echoes[ProbeKind.DIRECT] = EchoSocket(Family.IPV4, config.proc_sys)
            echoes[ProbeKind.DIRECT_UDP] = DatagramEcho()
            echoes[ProbeKind.DIRECT_TCP] = SynEcho()
    except OSError as error:
        text = f"cannot probe the paths to the peers: {error}"
        node.problems.tell("probes", [Problem("not-probed", text)])
        echoes = {}

    def on_endpoints(found: Mapping[PeerName, Endpoint]) -> None:
        node.learn_endpoints(found)
        router.driver.refresh()

    def on_reaches(found: Mapping[PeerName, Reach]) -> None:
        node.learn_reaches(found)
        router.driver.refresh()

    bind = partial(TrialSocket, has_ipv6=node.host.has_ipv6)
    supervisor.start("paths", router.driver.run(gossip, echoes, bind))
    supervisor.start("reach", Publisher(gossip, TOPIC_PATHS, lambda: documents.reach(node)).run())
    endpoints = follow_documents(gossip, TOPIC_ENDPOINTS, codec.read_endpoint, on_endpoints)
    reaches = follow_documents(gossip, TOPIC_PATHS, codec.read_reach, on_reaches)
    supervisor.start("watch endpoints", endpoints)
    supervisor.start("watch paths", reaches)
