"""Options of cni-shim."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

from weave_cni_shim.core.add_options import MTU_RANGE
from weave_cni_shim.core.conflist import CHAINABLE
from weave_cni_shim.host.chain import AUTO, NONE
from weave_model.options import option, parse_int, parse_interval
from weave_model.prefix import Prefix
from weave_model.usable import parse_range
from weave_runtime import compiled
from weave_runtime.configuration.addresses import parse_listener, parse_socket
from weave_runtime.configuration.option_values import parse_folder
from weave_runtime.lifecycle.options import CommonOptions


def parse_chained(text: str) -> str:
    """Reads the name of a reference plugin to chain after ours, or `auto` or `none`."""
    known = (AUTO, NONE, *CHAINABLE)
    if text not in known:
        raise ValueError(f"expected one of {', '.join(known)}")
    return text


def parse_mtu(text: str) -> int:
    """Reads an MTU, or 0."""
    lowest, highest = MTU_RANGE
    mtu = parse_int(text)
    if mtu and not lowest <= mtu <= highest:
        raise ValueError(f"expected 0, or {lowest} to {highest}")
    return mtu


@dataclass(frozen=True, kw_only=True)
class Config(CommonOptions):
    """Options of cni-shim. Paths are those that this process sees, which may
    be mounts of the host's."""

    socket_path: Path = option(
        Path("/run/weave/cni/api.sock"),
        env="WEAVE_CNI_SOCKET_PATH",
        parse=parse_socket,
        help="unix socket of the gRPC interface",
    )
    state_dir: Path = option(
        Path("/var/lib/weave/cni"),
        env="WEAVE_CNI_STATE_DIR",
        parse=parse_folder,
        help="directory of the durable state",
    )
    http_addr: str = option(
        "127.0.0.1:6788",
        env="WEAVE_CNI_HTTP_ADDR",
        parse=parse_listener,
        help="host:port for health, readiness and metrics; empty: off",
    )
    exec_socket: Path = option(
        Path("/run/weave/cni/exec.sock"), parse=parse_socket, help="socket of the host executable"
    )
    expect_npc: bool = option(
        False,
        env="EXPECT_NPC",
        chart="networkPolicy.enabled",
        harmless=True,
        help="open the port of a pod only after npc has loaded its policies",
    )
    conf_dir: Path = option(
        Path("/etc/cni/net.d"),
        parse=parse_folder,
        help="directory where the runtime reads conflists",
    )
    bin_dir: Path = option(
        Path("/opt/cni/bin"), parse=parse_folder, help="directory where the runtime finds plugins"
    )
    executable: Path = option(
        compiled.installed("weave-net"), help="the host executable to install in --bin-dir"
    )
    plugin_dir: Path = option(
        Path("/usr/libexec/weave/plugins"),
        help="reference plugins to install in --bin-dir if the host has no usable ones",
    )
    exclusive: bool = option(
        False,
        chart="cni.exclusive",
        harmless=True,
        help="rename other configurations that a runtime would use instead of weave-net",
    )
    migration_from: tuple[Prefix, ...] = option(
        (),
        parse=parse_range,
        help="pod CIDRs of an old network; new pods get that one until the node is switched",
    )
    migration_k3s: bool = option(
        False,
        chart="migration.k3s",
        harmless=True,
        help="the old network is the flannel inside k3s",
    )
    chain: tuple[str, ...] = option(
        (AUTO,),
        parse=parse_chained,
        chart="cni.hostPort and cni.bandwidth",
        harmless=True,
        help="portmap gives pods host ports, and bandwidth gives them limits; "
        "auto: bandwidth, and portmap if the host has it",
    )
    mtu: int = option(
        0,
        env="WEAVE_MTU",
        parse=parse_mtu,
        chart="mtu",
        harmless=True,
        help="MTU of pods; 0: what the overlay allows",
    )
    collect_interval: timedelta = option(
        timedelta(seconds=30),
        parse=parse_interval,
        help="how often to remove attachments whose network namespace is gone",
    )
    kube_node: str = option(
        "",
        help="name of this Kubernetes Node; STATUS then never fails",
    )
    add_timeout: timedelta = option(
        timedelta(seconds=60),
        parse=parse_interval,
        help="time limit of an ADD, which then fails and is undone (a kubelet waits for 2 minutes)",
    )

    def __post_init__(self) -> None:
        if len(set(self.chain)) < len(self.chain) or (NONE in self.chain and len(self.chain) > 1):
            given = ",".join(self.chain)
            raise ValueError(f"option chain: {given}: name each plugin once, and {NONE} alone")
