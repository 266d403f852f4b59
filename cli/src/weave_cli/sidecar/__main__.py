"""Runs the container `weave`: `python -m weave_cli.sidecar`."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys
from dataclasses import dataclass
from pathlib import Path

from weave_cli.sidecar import peers
from weave_cli.sidecar.events import Events
from weave_cli.sidecar.migration import Migration
from weave_cli.sidecar.observer import Observer
from weave_cli.sidecar.scheduling import Scheduling
from weave_client import Node
from weave_kubernetes.api import ApiClient
from weave_kubernetes.taints import NOT_READY, parse_key
from weave_model.errors import DomainError
from weave_model.options import option
from weave_model.prefix import Prefix
from weave_model.usable import parse_range
from weave_model.version import VERSION
from weave_runtime.configuration.addresses import parse_listener
from weave_runtime.configuration.config import load_or_exit
from weave_runtime.lifecycle import memory, preflight
from weave_runtime.lifecycle.options import LogFormat
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.network.http import HttpServer
from weave_runtime.observability import logs

log = logging.getLogger(__name__)


@dataclass(frozen=True, kw_only=True)
class Config:
    """All options. `option` derives their flags and environment variables."""

    kube_node: str = option(help="name of this Kubernetes Node")
    kube_namespace: str = option("kube-system", chart="", help="namespace of the DaemonSet")
    kube_daemon_set: str = option(
        "weave-net", chart="name", harmless=True, help="name of the DaemonSet"
    )
    kube_not_ready_taint: str = option(
        NOT_READY,
        parse=parse_key,
        chart="kubernetes.notReadyTaint",
        harmless=True,
        help="key of the taint of a Node that cannot add pods",
    )
    migration_from: tuple[Prefix, ...] = option(
        (), parse=parse_range, help="pod CIDRs of an old network; empty: a migration may finish"
    )
    migration_k3s: bool = option(
        False,
        chart="migration.k3s",
        harmless=True,
        help="the old network is the flannel inside k3s",
    )
    preflight: bool = option(
        False,
        chart="",
        harmless=True,
        help="on Kubernetes: change nothing while another pod network serves this node",
    )
    run_dir: Path = option(Path("/run/weave"), help="directory of all services' sockets")
    http_addr: str = option(
        "127.0.0.1:6780",
        env="WEAVE_SIDECAR_HTTP_ADDR",
        parse=parse_listener,
        help="host:port for health and readiness",
    )
    log_format: LogFormat = option(LogFormat.TEXT, help="form of the log lines")


async def run(config: Config) -> int:
    """Runs until SIGTERM. Returns the exit status. Raises DomainError if it cannot start."""
    supervisor = Supervisor()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, supervisor.stop)
    api = ApiClient.in_cluster(os.environ)
    scheduling = Scheduling(
        api,
        config.kube_node,
        config.kube_namespace,
        config.kube_daemon_set,
        is_migrating=bool(config.migration_from),
        key=config.kube_not_ready_taint,
        owns_node=lambda: not config.preflight or preflight.owns_node(config.run_dir),
    )
    with Node(config.run_dir) as node:
        observer = Observer(node, scheduling.keep_pods_away)
        migration = Migration(
            api,
            node,
            config.kube_node,
            scheduling.daemon_set,
            may_finish=not config.migration_from,
            from_k3s=config.migration_k3s,
        )
        async with HttpServer(config.http_addr, ready=lambda: observer.why_not_ready):
            supervisor.start("memory", memory.keep_trimmed())
            supervisor.start("readiness", observer.follow_readiness())
            supervisor.start("story", observer.tell_story(Events(api, config.kube_node).tell))
            supervisor.start("taint", scheduling.run())
            supervisor.start("migration", migration.run())
            supervisor.start("peers", peers.serve(config.run_dir))
            await supervisor.stopped()
            await supervisor.close()
    if not supervisor.has_failed:
        await scheduling.hand_over()
    return int(supervisor.has_failed)


def main() -> int:
    """Returns the exit status: 0 stopped on request, 1 failed, 2 bad options."""
    config = load_or_exit(Config, sys.argv[1:], os.environ, prog="python -m weave_cli.sidecar")
    logs.set_up("weave", logging.INFO, config.log_format.value)
    log.info("weave-net, version %s", VERSION)
    memory.share_one_heap()
    try:
        return asyncio.run(run(config))
    except DomainError as error:
        log.critical("%s", error)
        return 1


if __name__ == "__main__":
    sys.exit(main())
