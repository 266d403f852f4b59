"""Options of the service."""

from __future__ import annotations

import enum
import ipaddress
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

from weave_model.footprint import FOOTPRINT
from weave_model.options import option, parse_duration, parse_int, parse_interval
from weave_model.prefix import Prefix
from weave_model.usable import parse_range
from weave_npc.core.names.lookups import Limits
from weave_npc.core.pods.other_pods import PodSource
from weave_npc.core.verdicts.staging import Staging
from weave_policy.policy import ANNOTATION, normal_name
from weave_runtime.configuration.addresses import parse_listener, parse_socket
from weave_runtime.configuration.option_values import parse_folder
from weave_runtime.filesystem.live_settings import LiveOptions
from weave_runtime.lifecycle.options import StoreOptions


class Unknown(enum.Enum):
    """How a new pod starts while its policies are not known."""

    RETRY = "retry"
    ISOLATE = "isolate"
    OPEN = "open"


_LABEL = "[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_LIMITS = Limits()
CLUSTER_DNS = "kube-system/kube-dns"
# With the usual address of a cache on the node, and that of Kubespray.
NAME_SERVERS = CLUSTER_DNS, "169.254.20.10", "169.254.25.10"


def parse_name_server(text: str) -> str:
    """Reads an element of the option name-servers. Raises ValueError."""
    if re.fullmatch(f"{_LABEL}/(?=[a-z]){_LABEL}", text):
        return text
    with suppress(ValueError):
        if "%" not in text:
            return str(ipaddress.ip_address(text))
    raise ValueError("expected an IP address, or a Service as namespace/name")


def parse_recorded(text: str) -> str:
    """Reads an element of the option record. Raises ValueError."""
    if not re.fullmatch(rf"\*|{_LABEL}", text):
        raise ValueError("expected the name of a namespace, or * for all")
    return text


def _parse_domain(text: str) -> str:
    if not re.fullmatch(rf"{_LABEL}(\.{_LABEL})*", normal_name(text)):
        raise ValueError("expected a domain such as cluster.local")
    return normal_name(text)


def _between(least: int, most: int) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not least <= (number := parse_int(text)) <= most:
            raise ValueError(f"expected a whole number from {least} to {most}")
        return number

    return parse


@dataclass(frozen=True, kw_only=True)
class Config(LiveOptions, StoreOptions):
    """All options of the policy service."""

    socket_path: Path = option(
        Path("/run/weave/npc/api.sock"),
        env="WEAVE_NPC_SOCKET_PATH",
        parse=parse_socket,
        help="unix socket of the gRPC interface",
    )
    state_dir: Path = option(
        Path("/var/lib/weave/npc"),
        env="WEAVE_NPC_STATE_DIR",
        parse=parse_folder,
        help="directory of the durable state",
    )
    http_addr: str = option(
        f"127.0.0.1:{FOOTPRINT.npc_http_port}",
        env="WEAVE_NPC_HTTP_ADDR",
        parse=parse_listener,
        help="host:port for health, readiness and metrics; empty: off",
    )
    kube_node: str = option(
        "", env="WEAVE_KUBE_NODE", help="name of this Node in the Kubernetes cluster"
    )
    unknown_pods: Unknown = option(
        Unknown.RETRY,
        chart="networkPolicy.unknownPods",
        harmless=True,
        help="a new pod while the API server is unreachable: the runtime tries again later, "
        "or the pod starts isolated, or open",
    )
    pod_source: PodSource = option(
        PodSource.AUTO,
        chart="networkPolicy.podSource",
        harmless=True,
        help="where the pods of other nodes come from: the API server; the mesh, "
        "where each node publishes its own; or with auto, the mesh in a large cluster",
    )
    migration_from: tuple[Prefix, ...] = option(
        (), parse=parse_range, help="pod CIDRs of an old network; not with --pod-source mesh"
    )
    staging: Staging = option(
        Staging.NONE,
        chart="networkPolicy.staging",
        harmless=True,
        help=f"which policies the annotation {ANNOTATION} turns into reports: none (false), "
        "all but ClusterNetworkPolicies of the Admin tier (true), or all policies (admin)",
    )
    record: tuple[str, ...] = option(
        (),
        parse=parse_recorded,
        chart="networkPolicy.record",
        harmless=True,
        help="the namespaces whose connections are recorded for eight days; *: all",
    )
    strict_node_egress: bool = option(
        True,
        chart="networkPolicy.strictNodeEgress",
        harmless=True,
        help="NetworkPolicies also judge the connections of a pod to its own node",
    )
    name_servers: tuple[str, ...] = option(
        NAME_SERVERS,
        parse=parse_name_server,
        chart="networkPolicy.nameServers",
        harmless=True,
        help="the resolvers whose answers open the domain names of policies: "
        "addresses, and Services as namespace/name",
    )
    cluster_domain: str = option(
        "cluster.local",
        parse=_parse_domain,
        chart="networkPolicy.clusterDomain",
        harmless=True,
        help="only names below this domain open addresses of pods and nodes",
    )
    name_grace: timedelta = option(
        timedelta(seconds=60),
        parse=parse_duration,
        chart="networkPolicy.nameGrace",
        harmless=True,
        help="how long the address of a domain name stays open after its TTL",
    )
    names_per_pod: int = option(
        _LIMITS.names,
        parse=_between(1, 1_000_000),
        harmless=True,
        help="the most domain names that are open for the lookups of one pod",
    )
    name_addresses_per_pod: int = option(
        _LIMITS.addresses,
        parse=_between(1, 1_000_000),
        harmless=True,
        help="the most addresses of domain names that are open for the lookups of one pod",
    )
    name_addresses_per_node: int = option(
        _LIMITS.node_addresses,
        parse=_between(1, 1_000_000),
        harmless=True,
        help="the most addresses of domain names that npc remembers for all pods",
    )
    name_answers_per_second: int = option(
        2000,
        parse=_between(1, 1_000_000),
        harmless=True,
        help="the most DNS answers a second that npc reads for one pod; others pass unread",
    )
    name_queue: int = option(
        FOOTPRINT.vxlan_port,
        parse=_between(0, 0xFFFE),
        harmless=True,
        help="the first of two NFQUEUE numbers for DNS answers",
    )
    verify_interval: timedelta = option(
        timedelta(seconds=60),
        parse=parse_interval,
        help="how often the kernel's table is compared with the policies",
    )
    turned_off: bool = option(
        False, help="remove the policies and the state of an earlier run, and exit"
    )

    @property
    def usable_pod_source(self) -> PodSource:
        """`pod_source`, except during a migration: only the API server knows the old pods."""
        return PodSource.API if self.migration_from else self.pod_source

    def __post_init__(self) -> None:
        if not self.kube_node:
            raise ValueError("option kube-node is missing: policies belong to a Kubernetes cluster")
        if self.migration_from and self.pod_source is PodSource.MESH:
            raise ValueError(
                "option pod-source: the mesh does not know the pods of the old network; "
                "use api during a migration"
            )
