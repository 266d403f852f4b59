"""Options of the service."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

from weave_model.footprint import FOOTPRINT
from weave_model.options import option, parse_interval
from weave_model.prefix import Prefix
from weave_model.usable import parse_range
from weave_npc.core.verdicts.staging import ANNOTATION, Staging
from weave_runtime.addresses import parse_listener, parse_socket
from weave_runtime.option_values import parse_folder
from weave_runtime.options import StoreOptions


class Unknown(enum.Enum):
    """How a new pod starts while its policies are not known."""

    RETRY = "retry"
    ISOLATE = "isolate"
    OPEN = "open"


class PodSource(enum.Enum):
    """The source of the pods of other nodes."""

    API = "api"
    MESH = "mesh"


@dataclass(frozen=True, kw_only=True)
class Config(StoreOptions):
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
        PodSource.API,
        chart="networkPolicy.podSource",
        harmless=True,
        help="where the pods of other nodes come from: the API server, or the mesh, "
        "where each node publishes its own",
    )
    migration_from: tuple[Prefix, ...] = option(
        (), parse=parse_range, help="pod CIDRs of an old network; needs --pod-source api"
    )
    staging: Staging = option(
        Staging.NONE,
        chart="networkPolicy.staging",
        harmless=True,
        help=f"which policies the annotation {ANNOTATION} turns into reports: none (false), "
        "all but ClusterNetworkPolicies of the Admin tier (true), or all policies (admin)",
    )
    strict_node_egress: bool = option(
        False,
        chart="networkPolicy.strictNodeEgress",
        harmless=True,
        help="NetworkPolicies also judge the connections of a pod to its own node",
    )
    verify_interval: timedelta = option(
        timedelta(seconds=60),
        parse=parse_interval,
        help="how often the kernel's table is compared with the policies",
    )
    turned_off: bool = option(
        False, help="remove the policies and the state of an earlier run, and exit"
    )

    def __post_init__(self) -> None:
        if not self.kube_node:
            raise ValueError("option kube-node is missing: policies belong to a Kubernetes cluster")
        if self.migration_from and self.pod_source is PodSource.MESH:
            raise ValueError(
                "option pod-source: the mesh does not know the pods of the old network; "
                "use api during a migration"
            )
