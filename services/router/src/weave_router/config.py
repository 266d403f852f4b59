"""The options of the router's process. Those for the core are in `core/settings.py`."""

from __future__ import annotations

import socket
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from weave_model.footprint import FOOTPRINT
from weave_model.options import option
from weave_router.core.encryption import Mode
from weave_router.core.settings import Settings
from weave_runtime import compiled
from weave_runtime.configuration.addresses import parse_listener, parse_socket
from weave_runtime.configuration.option_values import parse_bool, parse_folder
from weave_runtime.filesystem.cluster_ranges import RangeOptions
from weave_runtime.filesystem.live_settings import LiveOptions
from weave_runtime.lifecycle.options import StoreOptions


def parse_proc_sys(text: str) -> Path:
    """Reads the directory of the kernel settings. Raises ValueError if it has none."""
    if not (Path(text) / "net" / "ipv4").is_dir():
        raise ValueError("expected the host's /proc/sys or a mount of it; this one has no net/ipv4")
    return Path(text)


@dataclass(frozen=True, kw_only=True)
class Config(Settings, StoreOptions, LiveOptions, RangeOptions):
    """All options of the router."""

    socket_path: Path = option(
        Path("/run/weave/router/api.sock"),
        env="WEAVE_ROUTER_SOCKET_PATH",
        parse=parse_socket,
        help="unix socket of the gRPC interface",
    )
    state_dir: Path = option(
        Path("/var/lib/weave/router"),
        env="WEAVE_ROUTER_STATE_DIR",
        parse=parse_folder,
        help="directory of the durable state",
    )
    http_addr: str = option(
        f"127.0.0.1:{FOOTPRINT.router_http_port}",
        env="WEAVE_HTTP_ADDR",
        parse=parse_listener,
        help="host:port for health, readiness and metrics; empty: off",
    )
    nickname: str = option(
        "",
        chart="",
        after="migration_from",
        help="name of this node if nodes share a store; default: the host's name",
    )
    sleeve_socket: Path | None = option(
        None,
        parse=parse_socket,
        chart="encryption",
        harmless=True,
        after="reserve_mtu",
        help="unix socket for the experimental process weave_sleeve, which encrypts packets if the "
        "kernel has no WireGuard; default: none",
    )
    programs: Path = option(
        compiled.installed("flow_cache.o"),
        after="fast_path_delay",
        help="compiled programs of the fast path",
    )
    proc_sys: Path = option(
        Path("/proc/sys"),
        parse=parse_proc_sys,
        chart="",
        harmless=True,
        after="programs",
        help="directory of writable kernel settings; in a container, a mount of the host's",
    )
    kube_node: str = option(
        "",
        after="proc_sys",
        help="name of this Kubernetes Node; without pods the router then starts after gossip",
    )

    @property
    def store_owner(self) -> str:
        """Separates the state from that of other nodes in the same store."""
        return f"router:{self.nickname or socket.gethostname()}"


def with_implied_options(environ: Mapping[str, str]) -> Mapping[str, str]:
    """Adds the defaults that a mesh secret implies: a reserved MTU, and the mode `on` as in Weave
    Net. An optional secret implies no mode, because other nodes may lack it.

    Raises SystemExit if an empty secret would decide the mode."""
    if environ.get("WEAVE_PASSWORD") == "" and not environ.get("WEAVE_ENCRYPTION"):
        raise SystemExit("WEAVE_PASSWORD is empty: give a secret, or remove the variable")
    try:
        is_optional = parse_bool(environ.get("WEAVE_PASSWORD_OPTIONAL") or "false")
    except ValueError:
        # gossip reports this value.
        is_optional = False
    if not environ.get("WEAVE_PASSWORD"):
        return environ
    implied = {"WEAVE_RESERVE_MTU": "true"}
    if not is_optional:
        implied["WEAVE_ENCRYPTION"] = Mode.ON.value
    return {**environ, **{name: environ.get(name) or value for name, value in implied.items()}}
