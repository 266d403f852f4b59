"""Options of the service for plain hosts."""

from __future__ import annotations

from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import Path

from weave_host.core.names import parse_name
from weave_model.options import option
from weave_runtime.configuration.addresses import parse_listener, parse_socket
from weave_runtime.configuration.option_values import parse_folder
from weave_runtime.lifecycle.options import CommonOptions


@dataclass(frozen=True, kw_only=True)
class Config(CommonOptions):
    """All options. `option` derives their flags and environment variables."""

    socket_path: Path = option(
        Path("/run/weave/host/api.sock"),
        env="WEAVE_HOST_SOCKET_PATH",
        parse=parse_socket,
        help="unix socket of the gRPC interface",
    )
    state_dir: Path = option(
        Path("/var/lib/weave/host"),
        env="WEAVE_HOST_STATE_DIR",
        parse=parse_folder,
        help="directory of the durable state",
    )
    http_addr: str = option(
        "",
        env="WEAVE_HOST_HTTP_ADDR",
        parse=parse_listener,
        help="host:port for health and readiness; empty: off",
    )
    dns: bool = option(True, help="give containers names, and answer their DNS queries")
    dns_domain: str = option("weave.local", parse=parse_name, help="domain of the containers")
    dns_second_address: IPv4Address | None = option(
        None, help="another address of the name server, for containers that know only that one"
    )
    docker: bool = option(True, help="give Docker the network `weave`")
