"""Creates all parts of cni-shim, connects them, and runs them until the process must stop."""

from __future__ import annotations

import asyncio
import logging
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import TYPE_CHECKING

from weave.cni.v1.cni_pb2_grpc import add_CniServicer_to_server
from weave_cni_shim.addresses.delegations import Delegations
from weave_cni_shim.addresses.sources import AddressSources
from weave_cni_shim.attach import shaping
from weave_cni_shim.attach.address_adds import AddressAdds
from weave_cni_shim.attach.attacher import Attacher
from weave_cni_shim.attach.collector import Collector
from weave_cni_shim.attach.lifecycle import Lifecycle
from weave_cni_shim.attach.spool import PATIENCE_S, Spool
from weave_cni_shim.clients import health
from weave_cni_shim.clients.backends import NoNpc, Npc
from weave_cni_shim.clients.services import IpamClient, NpcClient, RouterClient
from weave_cni_shim.config import Config
from weave_cni_shim.core.conflist import render
from weave_cni_shim.host import portmap_modules
from weave_cni_shim.host.chain import Chain
from weave_cni_shim.host.install import HostFiles, install_executable
from weave_cni_shim.host.k3s import K3sFolders
from weave_cni_shim.host.migration import SwitchedConflist
from weave_cni_shim.host.precedence import Precedence
from weave_cni_shim.readiness import planned_restart
from weave_cni_shim.readiness.needs import Needs
from weave_cni_shim.readiness.readiness import Readiness
from weave_cni_shim.requests import kubelet
from weave_cni_shim.requests.counters import Counters
from weave_cni_shim.requests.exec_server import ExecServer
from weave_cni_shim.requests.verbs import Verbs
from weave_cni_shim.service.servicer import CniService
from weave_model.errors import NotReady
from weave_runtime.filesystem import host_files
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.network.http import HttpServer
from weave_runtime.rpc.client import connect
from weave_runtime.rpc.server import Server

if TYPE_CHECKING:
    import grpc
    from prometheus_client.registry import Collector as MetricCollector

log = logging.getLogger(__name__)


async def run(config: Config, supervisor: Supervisor) -> None:
    """Serves until the process must stop."""
    kubelet.tell_executable(config.run_dir, is_kubernetes=bool(config.kube_node))
    install = partial(install_executable, config.executable, config.bin_dir)
    try:
        # Another network may still be in use here until ours is ready.
        install(replaces_others=False)
    except NotReady as error:
        log.warning("%s", error)
    conflist = SwitchedConflist(
        config.conf_dir,
        config.state_dir,
        render(mtu=config.mtu, chain=()),
        install,
        chain=lambda: chain.names,
        begins=bool(config.migration_from),
        k3s=K3sFolders() if config.migration_k3s else None,
        bin_dir=config.bin_dir,
    )
    chain: Chain = Chain(
        config.chain,
        config.bin_dir,
        lambda versions: conflist.rewrite(
            render(
                mtu=config.mtu,
                chain=chain.names,
                versions=versions,
                types=chain.types,
                runs_portmap=chain.runs_portmap,
            )
        ),
        bundled=config.plugin_dir,
        others=conflist.other_plugins,
        conf_dir=config.conf_dir,
        lacks_modules=portmap_modules.are_missing,
    )
    conflist.rewrite(render(mtu=config.mtu, chain=chain.names))
    await asyncio.to_thread(shaping.remove_unused)
    async with AsyncExitStack() as stack:
        # A reset removes the ports of pods without a DEL.
        stack.callback(shaping.remove_unused)
        needed: dict[str, grpc.aio.Channel] = {}

        async def reach(name: str, service: str) -> grpc.aio.Channel:
            """A channel to a service that an ADD needs."""
            channel = connect(config.run_dir / name / "api.sock")
            needed[service] = await stack.enter_async_context(channel)
            return channel

        ipam = IpamClient(await reach("ipam", "weave.ipam.v1.Ipam"))
        router = RouterClient(await reach("router", "weave.router.v1.Router"))
        npc: Npc = NoNpc()
        if config.expect_npc:
            npc = NpcClient(await reach("npc", "weave.npc.v1.Npc"))
        add_timeout_s = config.add_timeout.total_seconds()
        spool = Spool(
            config.state_dir / "spool",
            config.run_dir / "cni" / "spool",
            patience_s=min(PATIENCE_S, add_timeout_s / 3),
        )
        attacher = Attacher(router, npc, timeout_s=add_timeout_s, postpone=spool.keep)
        sources = AddressSources(ipam, Delegations(config.state_dir / "delegated"), config.bin_dir)
        collector = Collector(attacher, ipam, router, sources)
        readiness = Readiness(
            Needs(
                [ipam.why_not_ready, router.why_not_ready, npc.why_not_ready],
                local=[chain.why_not_ready],
                shortage=lambda: ipam.shortage,
            ),
            conflist,
            on_ready=spool.try_again,
            precedence=Precedence(
                conflist.path,
                exclusive=config.exclusive and not conflist.is_migrating,
                applies=lambda: conflist.is_wanted,
            ),
        )
        readiness.await_services(planned_restart.left_s(config.run_dir))
        address_adds = AddressAdds(ipam, attacher.turns, postpone=spool.keep)
        lifecycle = Lifecycle(attacher, address_adds, sources, spool, mtu=config.mtu)
        verbs = Verbs(lifecycle, sources, collector, ipam, router, readiness)
        files = HostFiles(conflist, config.bin_dir / host_files.EXECUTABLES[0])
        service = CniService(
            attacher, ipam, readiness, files, verbs.counters, spool, config.state_dir, conflist
        )
        server = Server(
            config.socket_path, group=config.socket_group, ready=lambda: "; ".join(readiness.last)
        )
        server.add(add_CniServicer_to_server, service)
        supervisor.start("spool", spool.run(verbs.carry_out))
        supervisor.start("bandwidth", shaping.keep(attacher.has_limited))
        supervisor.start("readiness", readiness.run())
        for name, channel in needed.items():
            supervisor.start(
                f"health of {name}", health.follow(channel, name, readiness.request_check)
            )
        supervisor.start("collector", collector.run(config.collect_interval))
        await stack.enter_async_context(server)
        await stack.enter_async_context(ExecServer(config.exec_socket, verbs))
        if config.http_addr:
            await stack.enter_async_context(
                HttpServer(
                    config.http_addr,
                    ready=lambda: "; ".join(readiness.last),
                    warnings=lambda: filter(None, [readiness.shortage]),
                    metrics=lambda: _metrics(verbs.counters, readiness, spool),
                    problems=service.problems,
                )
            )
        await supervisor.stopped()
        if readiness.is_published and not supervisor.has_failed:
            readiness.await_services(planned_restart.LASTS_S)
            with suppress(OSError):
                planned_restart.mark(config.run_dir)


def _metrics(counters: Counters, readiness: Readiness, spool: Spool) -> MetricCollector:
    from weave_cni_shim.service.metrics import CniCollector

    return CniCollector(counters, readiness, spool)
