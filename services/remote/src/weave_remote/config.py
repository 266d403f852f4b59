"""Options of the service for remote clients."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from weave_model.options import option
from weave_runtime.configuration.addresses import parse_listener, parse_socket, split_port
from weave_runtime.configuration.option_values import parse_folder
from weave_runtime.lifecycle.options import CommonOptions


def _parse_address(text: str) -> str:
    split_port(text)
    return text


@dataclass(frozen=True, kw_only=True)
class Config(CommonOptions):
    """All options. `option` derives their flags and environment variables."""

    socket_path: Path = option(
        Path("/run/weave/remote/api.sock"),
        env="WEAVE_REMOTE_SOCKET_PATH",
        parse=parse_socket,
        help="unix socket between the two halves of this service",
    )
    state_dir: Path = option(
        Path("/var/lib/weave/remote"),
        env="WEAVE_REMOTE_STATE_DIR",
        parse=parse_folder,
        help="directory of the durable state; this service has none",
    )
    http_addr: str = option(
        "127.0.0.1:6791",
        env="WEAVE_REMOTE_HTTP_ADDR",
        parse=parse_listener,
        help="host:port for health and readiness; empty: off",
    )
    listen_addr: str = option(
        ":6790",
        env="WEAVE_REMOTE_ADDR",
        parse=_parse_address,
        help="host:port for gRPC clients on other machines",
    )
    certificate_dir: Path = option(
        Path("/etc/weave/remote"),
        env="WEAVE_REMOTE_CERTIFICATES",
        parse=parse_folder,
        help="folder with tls.crt and tls.key of this node, and ca.crt of the clients",
    )
    administrators: tuple[str, ...] = option(
        (),
        env="WEAVE_REMOTE_ADMINISTRATORS",
        chart="api.remote.administrators",
        help="common names of clients that may change something; all others only read",
    )
    answers_why: bool = option(
        False,
        env="WEAVE_REMOTE_WHY",
        chart="web.viewer",
        harmless=True,
        help="every client may let this node or a peer run `weave why`, without --live",
    )
