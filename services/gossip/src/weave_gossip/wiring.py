"""Creates all parts of the gossip service, connects them, and runs them until it must stop."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import socket
import time
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from weave.gossip.v1 import gossip_pb2_grpc, secrets_pb2_grpc
from weave_gossip.codec.greeting import Greeting
from weave_gossip.config import Config
from weave_gossip.core.links.gate import Lane
from weave_gossip.driver.driver import Driver
from weave_gossip.driver.local_effects import LocalEffects
from weave_gossip.driver.views import Views
from weave_gossip.network.address_changes import AddressChanges
from weave_gossip.network.known_hosts import KnownHosts
from weave_gossip.network.link.credentials import make_credentials
from weave_gossip.network.link.listener import Listener, bind
from weave_gossip.network.link.tls import make_contexts
from weave_gossip.network.own_addresses import OwnFacts, follow_underlay
from weave_gossip.network.tcp_network import TcpNetwork, find_member
from weave_gossip.network.tcp_path.paths import TcpPaths
from weave_gossip.network.underlay import Underlay
from weave_gossip.service.secret_service import SecretService
from weave_gossip.service.servicer import CoordinationService, GossipService
from weave_gossip.service.settings import Settings
from weave_gossip.start.peer import (
    choose_targets,
    log_start,
    machine_of_state,
    make_facts,
    make_mesh,
)
from weave_gossip.state.kernel_identity import name_in_kernel
from weave_gossip.state.signing import Ed25519Signer
from weave_gossip.state.stored import (
    STATE_FORMAT,
    SeenDocuments,
    load_state,
    prepare,
    targets_entry,
)
from weave_gossip.state.stored_ranges import last_ranges, used_ranges, widened
from weave_model.errors import StartError
from weave_model.prefix import Prefix
from weave_model.version import VERSION
from weave_runtime.lifecycle import preflight
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.metrics.metrics_port import MetricsPort
from weave_runtime.network.http import HttpServer
from weave_runtime.rpc.coordination import Coordination
from weave_runtime.rpc.server import Server
from weave_runtime.store import Store, StoreError, open_store, unreadable

if TYPE_CHECKING:
    from prometheus_client.registry import Collector

    from weave_gossip.kubernetes.cluster import Cluster
    from weave_installer.preflight.gate import Preflight
    from weave_installer.ranges.keeper import RangeKeeper

log = logging.getLogger(__name__)

# After a start this peer knows old documents of others, or none. Watchers would take them for the
# current state and drop what they hold. So watchers wait for the first link and its documents. They
# do not wait long, because the first peer of a mesh has no link to wait for.
FIRST_LINK_S = 3.0
FIRST_DOCUMENTS_S = 0.5


async def run(config: Config, supervisor: Supervisor) -> None:
    """Serves until the supervisor says stop. Raises DomainError if it cannot start."""
    async with contextlib.AsyncExitStack() as stack:
        nickname = config.shown_nickname
        await _await_no_old_release(config)
        gate = await _await_free_node(config, stack)
        sockets = bind(config.host, config.port)
        stack.callback(_close_all, sockets)
        store = await _open_store(config)
        await stack.enter_async_context(store)
        await prepare(store, config.state_dir)
        port = sockets[0].getsockname()[1]
        is_settled = await _settle_origin(config, store)
        cluster = await _find_cluster(config, port, store, stack)
        config = cluster.configured(config) if cluster else config
        loaded = await load_state(
            store,
            config.name,
            None if is_settled else name_in_kernel(),
            machine_of_state(config),
            cluster.nodes() if cluster else {},
            now_s=int(time.time()),
        )
        coordination = await _open_coordination(config, store)
        stack.push_async_callback(coordination.close)
        ranges = _range_keeper(config, coordination) if cluster else None
        if ranges:
            stack.callback(ranges.close)
            used, is_new = used_ranges(loaded), bool(gate and gate.is_new)
            nodes = len(cluster.nodes()) if cluster else 0
            chosen = await ranges.start(used, last_ranges(loaded), is_new=is_new, nodes=nodes)
            config = _with_ranges(config, chosen)
            if gate and is_new and not used:
                await gate.await_fit(chosen, ranges.services)
        if config.preflight:
            preflight.let_pass(config.run_dir)
        settings = Settings(
            name=loaded.name,
            nickname=nickname,
            port=port,
            version=VERSION,
            is_encrypted=config.is_protected,
            discovery=not config.no_discovery,
        )
        credentials = [
            await asyncio.to_thread(make_credentials, secret, config.cluster_id, str(loaded.name))
            for secret in config.password_set
        ]
        contexts = {each.key_id: make_contexts(each) for each in credentials}
        log_start(config, settings, loaded)
        if config.secret_warning:
            log.warning("%s", config.secret_warning)
        targets = choose_targets(config, loaded)
        # A later start with `--resume` dials the peers of this run.
        if (kept := tuple(map(str, targets))) != loaded.targets:
            await store.commit(dict([targets_entry(kept)]))
        if settings.discovery and not cluster:
            targets += [each for each in loaded.former_peers if each not in targets]

        views = Views(is_protected=config.is_protected)
        seen = SeenDocuments(store, loaded.name)
        stack.push_async_callback(seen.flush)
        avoided = await _egress_addresses(config, supervisor, stack)
        underlay = Underlay(
            cluster.underlay_addresses if cluster else lambda: config.underlay_address,
            targets,
            avoided=avoided,
        )
        facts = make_facts(config, settings, underlay.find(), widened(loaded, config.ipalloc_range))
        cluster_uid = cluster.uid if cluster else str
        facts = replace(facts, cluster_uid=cluster_uid())
        signer = Ed25519Signer(loaded.key, is_new=loaded.is_key_new)
        mesh = make_mesh(config, loaded, facts, targets, signer)
        now = asyncio.get_running_loop().time
        driver = Driver(mesh, store, LocalEffects(views, seen, now))
        stack.push_async_callback(driver.close)
        greeting = Greeting(
            cluster_id=config.cluster_id,
            key_ids=tuple(contexts),
            secret_optional=config.password_optional,
            software_version=settings.version,
        )
        known_hosts = KnownHosts(
            views.peers.items, lambda: driver.ask(lambda mesh: mesh.queries.targets()), now
        )
        tcp_paths = TcpPaths(partial(find_member, driver))
        stack.push_async_callback(tcp_paths.close)
        network = TcpNetwork(
            driver, greeting, contexts, settings.port, signer, tcp_paths, views, cluster_uid
        )
        stack.push_async_callback(network.shut_down)

        driver.start(network)
        listener = Listener(
            network.serve,
            peers=Lane(now()),
            unknown_hosts=Lane(now()),
            known_hosts=known_hosts,
        )
        stack.push_async_callback(listener.stop)
        for each in sockets:
            supervisor.start(f"listen {each.getsockname()[0]}", listener.run(each))
        changes = AddressChanges()
        stack.callback(changes.close)
        own = OwnFacts(facts, driver.update_facts, cluster.own_uid if cluster else str, cluster_uid)
        supervisor.start("underlay", follow_underlay(underlay, changes, network, own))
        supervisor.start("coordination", coordination.follow())
        supervisor.start("seen documents", seen.run())
        if cluster and ranges:
            supervisor.start(
                "range record", ranges.keep_record(partial(cluster.has_majority, views))
            )
            following = ranges.follow_settings(
                lambda: len(cluster.nodes()),
                lambda: bool(views.documents("ring").items),
                lambda: {peer.nickname for peer in views.peers.items.values() if peer.reachable},
            )
            supervisor.start("range settings", following)
            supervisor.start("cluster uid", cluster.identity.follow(network.leave_other_clusters))
            cluster.begin(supervisor, driver, views)
        supervisor.start("first view", _complete(driver, views, network, wait=bool(targets)))
        deleted = cluster.deleted if cluster else _no_nodes
        shared = partial(cluster.shared_address, views) if cluster else str
        gossip = GossipService(
            driver,
            views,
            settings,
            network,
            deleted,
            config.state_dir,
            shared,
            config.metrics_of,
            partial(cluster.unreached, views) if cluster else tuple,
        )
        if config.metrics_addr:
            metrics_port = MetricsPort(config.metrics_addr, config.metrics_of)
            supervisor.start("metrics port", metrics_port.serve())
        secrets = SecretService(credentials if config.is_protected else ())
        why_not_joined = partial(cluster.why_not_joined, views) if cluster else str
        is_local = config.coordination.partition(":")[0] in ("", "file")
        service = CoordinationService(coordination, is_local=is_local)
        async with _serving(config, driver, gossip, service, secrets, why_not_joined):
            await supervisor.stopped()


@contextlib.asynccontextmanager
async def _serving(
    config: Config,
    driver: Driver,
    gossip: GossipService,
    coordination: CoordinationService,
    secrets: SecretService,
    why_not_joined: Callable[[], str],
) -> AsyncIterator[None]:
    def ready() -> str:
        return driver.store_error or driver.ask(lambda mesh: mesh.queries.collision())

    def metrics() -> Collector:
        from weave_gossip.service.metrics import MeshCollector

        return MeshCollector(driver, is_encrypted=config.is_protected)

    server = Server(config.socket_path, group=config.socket_group, ready=ready)
    server.add(gossip_pb2_grpc.add_GossipServicer_to_server, gossip)
    server.add(gossip_pb2_grpc.add_CoordinationServicer_to_server, coordination)
    server.add(secrets_pb2_grpc.add_SecretsServicer_to_server, secrets, is_listed=False)
    async with contextlib.AsyncExitStack() as stack:
        await stack.enter_async_context(server)
        if config.http_addr:
            http = HttpServer(
                config.http_addr, ready=lambda: ready() or why_not_joined(), metrics=metrics
            )
            await stack.enter_async_context(http)
        yield


async def _complete(driver: Driver, views: Views, network: TcpNetwork, *, wait: bool) -> None:
    # The first effects of the core add this peer itself to the views.
    await driver.call_durably(lambda mesh, now: mesh.tick(now))
    if wait:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(FIRST_LINK_S):
                await network.first_link.wait()
                await asyncio.sleep(FIRST_DOCUMENTS_S)
    views.complete()


async def _open_store(config: Config) -> Store:
    return await open_store(
        config.store_url,
        config.state_dir,
        owner=f"gossip:{config.name or config.shown_nickname}",
        own_format=STATE_FORMAT,
    )


async def _await_no_old_release(config: Config) -> None:
    if not (config.preflight and preflight.had_agent(config.run_dir)):
        return
    from weave_gossip.start.old_release import OldRelease
    from weave_installer.obstacles import wait_out

    try:
        async with await _open_store(config) as store:
            old = await OldRelease.find(store)
    except StoreError:
        # Redis may return. A damaged file must not hold the other services back.
        if config.store_url:
            raise
        old = None
    if old:
        await wait_out(config, old.obstacle)
    preflight.end_hold(config.run_dir)


async def _await_free_node(config: Config, stack: contextlib.AsyncExitStack) -> Preflight | None:
    if not (config.preflight and config.kube_node):
        return None
    from weave_installer.preflight.gate import Preflight
    from weave_kubernetes.api import ApiClient

    api = ApiClient.in_cluster(os.environ)
    stack.callback(api.close)
    gate = Preflight(api, config)
    await gate.await_free_node()
    if not gate.is_new:
        preflight.let_pass(config.run_dir)
    return gate


async def _settle_origin(config: Config, store: Store) -> bool:
    if not config.kube_node:
        return False
    from weave_gossip.kubernetes.origin import Origin
    from weave_kubernetes.api import ApiClient

    with contextlib.closing(ApiClient.in_cluster(os.environ)) as api:
        return await Origin(api, store, config, machine_of_state(config)).settle()


async def _find_cluster(
    config: Config, port: int, store: Store, stack: contextlib.AsyncExitStack
) -> Cluster | None:
    if not config.kube_node:
        return None
    from weave_gossip.kubernetes.cluster import Cluster
    from weave_kubernetes.api import ApiClient

    api = ApiClient.in_cluster(os.environ)
    stack.callback(api.close)
    return await Cluster.find(api, config, port, store)


async def _egress_addresses(
    config: Config, supervisor: Supervisor, stack: contextlib.AsyncExitStack
) -> set[bytes]:
    """The set follows the chart value."""
    addresses = {address.to_bytes() for entry in config.egress for address in entry.addresses}
    if config.live_settings and not config.egress:
        from weave_gossip.kubernetes.egress_setting import EgressSetting
        from weave_kubernetes.api import ApiClient

        api = ApiClient.in_cluster(os.environ)
        stack.callback(api.close)
        setting = EgressSetting(api, config, addresses)
        await setting.follower.start()
        supervisor.start("chart values", setting.follower.run())
    return addresses


def _range_keeper(config: Config, coordination: Coordination) -> RangeKeeper:
    from weave_installer.ranges.keeper import RangeKeeper
    from weave_kubernetes.api import ApiClient

    address = os.environ.get("KUBERNETES_SERVICE_HOST", "")
    return RangeKeeper(ApiClient.in_cluster(os.environ), coordination, config, address)


def _with_ranges(config: Config, ranges: tuple[Prefix, ...]) -> Config:
    try:
        return replace(config, ipalloc_range=ranges) if config.range_from_cluster else config
    except ValueError as error:
        raise StartError(str(error)) from error


async def _no_nodes(_names: Iterable[str], _views: Views) -> list[str]:
    """Without Kubernetes it is not known which nodes were deleted."""
    return []


def _close_all(sockets: Iterable[socket.socket]) -> None:
    for each in sockets:
        each.close()


async def _open_coordination(config: Config, store: Store) -> Coordination:
    scheme, _, path = config.coordination.partition(":")
    if scheme == "redis":
        from weave_gossip.coordination.redis import RedisCoordination

        return RedisCoordination(config.coordination, config.cluster_id)
    if scheme == "configmap":
        from weave_gossip.kubernetes.configmap import ConfigMapCoordination
        from weave_gossip.kubernetes.kept import KeptEntries, check_entry
        from weave_kubernetes.api import ApiClient

        await unreadable.set_aside(store, config.state_dir, check_entry)
        namespace, _, name = path.partition("/")
        api = ApiClient.in_cluster(os.environ)
        return ConfigMapCoordination(api, namespace, name, kept=KeptEntries(store))
    from weave_gossip.coordination.file import FileCoordination

    return FileCoordination(Path(path) if path else config.state_dir / "coordination.json")
