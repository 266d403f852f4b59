"""Options of the gossip service."""

from __future__ import annotations

import re
import socket
from dataclasses import dataclass
from pathlib import Path

from weave_gossip.core.options import DEFAULT_CONN_LIMIT, MeshOptions
from weave_gossip.network.underlay import show_addresses
from weave_installer.options import InstallOptions
from weave_model.egress import Entry, parse_entry
from weave_model.footprint import FOOTPRINT
from weave_model.options import option, parse_count, parse_int
from weave_model.peer import PeerName, parse_unicast_name
from weave_model.prefix import Prefix, address_from_bytes, parse_address
from weave_model.target import Target, check_target, is_any_address, names_no_host, parse_target
from weave_model.usable import parse_node_address
from weave_runtime.configuration.addresses import (
    hide_password,
    parse_listener,
    parse_redis_url,
    parse_socket,
)
from weave_runtime.configuration.option_values import parse_folder
from weave_runtime.filesystem.live_settings import LiveOptions
from weave_runtime.lifecycle.options import MetricsOptions, StoreOptions

DEFAULT_PORT = FOOTPRINT.port
# An attacker can test guesses offline (docs/adr/0001), so the secret itself must be strong. Shorter
# secrets than the first are refused, shorter ones than the second cause a warning.
MIN_SECRET_CHARACTERS = 8
GOOD_SECRET_CHARACTERS = 16
_MIN_DIFFERENT_CHARACTERS = 5
_GOOD_SECRET = f"at least {GOOD_SECRET_CHARACTERS} random characters (openssl rand -base64 24)"
# Kubernetes names and DNS names are shorter.
MAX_TEXT_BYTES = 253
# RFC 1123 labels, as Kubernetes requires.
_CONFIGMAP = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?/[a-z0-9]([a-z0-9.-]*[a-z0-9])?")


def _parse_port(text: str) -> int:
    port = parse_int(text)
    if not 0 < port < 1 << 16:
        raise ValueError("expected a port between 1 and 65535")
    return port


def _parse_address_bytes(text: str) -> bytes:
    family, address = parse_node_address(text)
    return address.to_bytes(family.octets, "big")


def _parse_label(text: str) -> str:
    if len(text.encode()) > MAX_TEXT_BYTES or not text.isprintable():
        raise ValueError(f"expected at most {MAX_TEXT_BYTES} printable bytes")
    return text


def _parse_accepted_secret(text: str) -> str:
    # The previous secret may be weak: otherwise it could not be replaced without an outage.
    if not any(each.isprintable() and not each.isspace() for each in text):
        raise ValueError("expected a secret, not a blank text")
    return text


def _parse_secret(text: str) -> str:
    _parse_accepted_secret(text)
    if len(text) < MIN_SECRET_CHARACTERS or len(set(text)) < _MIN_DIFFERENT_CHARACTERS:
        raise ValueError(f"this secret is easy to guess; expected {_GOOD_SECRET}")
    return text


def _parse_coordination(text: str) -> str:
    scheme, _, rest = text.partition(":")
    if scheme == "file" and rest.startswith("/"):
        if Path(rest).is_dir():
            raise ValueError("expected the path of a file, not a directory")
        parse_folder(str(Path(rest).parent))
        return text
    if scheme == "redis":
        return parse_redis_url(text)
    if scheme == "configmap" and _CONFIGMAP.fullmatch(rest):
        return text
    raise ValueError(
        "expected file:/PATH, redis://HOST[:PORT][/DATABASE] or configmap:NAMESPACE/NAME"
    )


def _parse_peer(text: str) -> str:
    # The default port depends on another option, so only the host is checked here.
    check_target(parse_target(text, DEFAULT_PORT))
    return text


def _parse_host(text: str) -> str:
    parse_address(text)
    if names_no_host(text) and not is_any_address(text):
        raise ValueError(f"{text} is not the address of a single host")
    return text


def _parse_limit(text: str) -> int:
    if (limit := parse_count(text)) == 1:
        raise ValueError("expected 0 (no limit) or at least 2: one link per peer makes no mesh")
    return limit


@dataclass(frozen=True, kw_only=True)
class Config(StoreOptions, MetricsOptions, LiveOptions, InstallOptions):
    """All options. `option` derives their flags and environment variables."""

    socket_path: Path = option(
        Path("/run/weave/gossip/api.sock"),
        env="WEAVE_GOSSIP_SOCKET_PATH",
        parse=parse_socket,
        help="unix socket of the gRPC interface",
    )
    state_dir: Path = option(
        Path("/var/lib/weave/gossip"),
        env="WEAVE_GOSSIP_STATE_DIR",
        parse=parse_folder,
        help="directory of the durable state",
    )
    http_addr: str = option(
        "127.0.0.1:6786",
        env="WEAVE_GOSSIP_HTTP_ADDR",
        parse=parse_listener,
        help="host:port for health, readiness and metrics; empty: off",
    )
    name: PeerName | None = option(
        None, parse=parse_unicast_name, help="peer name; default: created at the first start"
    )
    nickname: str = option(
        "", parse=_parse_label, help="readable name; default: the Node's or the host's name"
    )
    host: str = option("", parse=_parse_host, help="address to listen on; empty: all")
    port: int = option(
        DEFAULT_PORT, env="WEAVE_MESH_PORT", parse=_parse_port, help="TCP port of the mesh"
    )
    cluster_id: str = option(
        "",
        parse=_parse_label,
        chart="mesh.clusterId",
        harmless=True,
        help="peers with different ids never connect",
    )
    underlay_address: tuple[bytes, ...] = option(
        (),
        parse=_parse_address_bytes,
        show=lambda value: value if isinstance(value, str) else show_addresses(value),
        help="address for packets from peers, repeatable; default: from the route to a peer",
    )
    egress: tuple[Entry, ...] = option(
        (),
        parse=parse_entry,
        chart="egress",
        harmless=True,
        help="as for the router; its addresses do not become underlay addresses",
    )
    conn_limit: int = option(
        DEFAULT_CONN_LIMIT,
        env="CONN_LIMIT",
        parse=_parse_limit,
        chart="mesh.connLimit",
        harmless=True,
        help="maximum number of links; 0: no limit",
    )
    no_discovery: bool = option(False, help="dial only the given peers")
    peers: tuple[str, ...] = option(
        (),
        env="KUBE_PEERS",
        parse=_parse_peer,
        positional=True,
        help="peers to dial; also as arguments",
    )
    resume: bool = option(False, help="dial the peers of the last run")
    password: str = option(
        "",
        secret=True,
        parse=_parse_secret,
        chart="encryption=on and mesh.secret.existingSecret",
        help="secret that all peers share; not set: no encryption",
    )
    password_previous: str = option(
        "",
        secret=True,
        parse=_parse_accepted_secret,
        chart="mesh.secret.existingSecret",
        help="secret still accepted during a rotation",
    )
    password_optional: bool = option(
        False, help="also accept peers without a secret, while it is introduced or removed"
    )
    node_uid: str = option(
        "", parse=_parse_label, help="UID of the Kubernetes Node, shown in status"
    )
    coordination: str = option(
        "",
        parse=_parse_coordination,
        show=hide_password,
        chart="",
        help="file:/PATH, redis://HOST or configmap:NAMESPACE/NAME; default: a file in the state "
        "directory (one node only)",
    )
    kube_node: str = option(
        "",
        parse=_parse_label,
        chart="",
        help="name of this Kubernetes Node; its peers are then the other Nodes",
    )
    kube_startup_taint: str = option(
        "",
        parse=_parse_label,
        chart="kubernetes.startupTaint",
        harmless=True,
        help="key of a taint to remove from the Node when its network works",
    )
    kube_trusted_subnets: tuple[Prefix, ...] = option(
        (),
        parse=Prefix.parse,
        chart="trustedSubnets",
        harmless=True,
        help="the router's option trusted-subnets; gossip only names them in an Event",
    )

    def __post_init__(self) -> None:
        if self.resume and self.peers:
            raise ValueError(
                "option resume: --resume dials the peers of the last run, so give no others"
            )
        if self.range_from_cluster and not self.kube_node:
            raise ValueError("option range-from-cluster: set kube-node, too")
        if self.password_previous and not self.password:
            raise ValueError("option password-previous: set password, too")
        if self.password_optional and not self.password:
            raise ValueError("option password-optional: set password, too")
        if len(self.password_set) != len(set(self.password_set)):
            raise ValueError("option password-previous: must differ from password")
        families = [prefix.family for prefix in self.ipalloc_range]
        if len(families) != len(set(families)):
            shown = ", ".join(map(str, self.ipalloc_range))
            raise ValueError(f"option ipalloc-range: one range per family, not {shown}")
        for raw in self.underlay_address:
            node = Prefix.host(*address_from_bytes(raw))
            if within := next((one for one in self.ipalloc_range if one.contains(node)), None):
                raise ValueError(
                    f"option underlay-address: {node} is inside the address range of pods, {within}"
                )

    @property
    def password_set(self) -> tuple[str, ...]:
        """All accepted secrets, the current one first."""
        return tuple(secret for secret in (self.password, self.password_previous) if secret)

    @property
    def is_protected(self) -> bool:
        """Whether only peers with the secret can join the mesh."""
        return bool(self.password) and not self.password_optional

    @property
    def secret_warning(self) -> str:
        """A warning if the secret is optional or weak. Empty if it protects the mesh."""
        if self.password_optional:
            return (
                "the secret of the mesh is optional, so any host can join: "
                "remove --password-optional when all peers have the secret"
            )
        if not self.password or len(self.password) >= GOOD_SECRET_CHARACTERS:
            return ""
        return f"the secret of the mesh is short and easy to guess: set {_GOOD_SECRET}"

    @property
    def targets(self) -> tuple[Target, ...]:
        """The given peers without duplicates."""
        return tuple(dict.fromkeys(parse_target(text, self.port) for text in self.peers))

    @property
    def shown_nickname(self) -> str:
        """The nickname, by default the Node's name, else the host's."""
        return self.nickname or self.kube_node or re.sub(r"[^ -~]", "?", socket.gethostname())

    @property
    def mesh_options(self) -> MeshOptions:
        """The options that concern the core."""
        return MeshOptions(connection_limit=self.conn_limit, discovery=not self.no_discovery)

    @property
    def universes(self) -> tuple[str, ...]:
        """The ranges as normalised text, IPv4 first."""
        return tuple(map(str, sorted(self.ipalloc_range)))
