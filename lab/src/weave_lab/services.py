"""Starts the services of a node as docs/adr/0004 describes: users, groups,
capabilities, directories.

The directories must exist before a service starts. Here the lab creates them, in production the
chart.
"""

from __future__ import annotations

import functools
import os
import shutil
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from weave_lab.errors import LabError
from weave_lab.layout import NodeLayout

# docs/adr/0004: uid = gid = group of the socket.
GOSSIP_ID = 56786
IPAM_ID = 56787
ROUTER_ID = 56784
CNI_ID = 56788
NPC_ID = 56781
REMOTE_ID = 56791
DIAGNOSIS_ID = 56792
SLEEVE_ID = 56793
# Programs that run inside nodes, and that scripts/install-debian-packages accepts anywhere in PATH.
_PROGRAMS = (
    *("nft", "ip", "ping", "sysctl", "mount", "nsenter", "setpriv", "unshare", "conntrack"),
    *("tcpdump", "iptables", "iperf3", "containerd", "runc", "keepalived", "redis-server", "etcd"),
)


@dataclass(frozen=True, slots=True)
class Service:
    """One service process. `folder` is the name of the directories for its socket and its state."""

    name: str
    module: str
    folder: str
    uid: int
    gid: int
    # The groups of the sockets that it may use.
    groups: tuple[int, ...] = ()
    capabilities: tuple[str, ...] = ()

    def command(self, python: str = "") -> list[str]:
        """The command prefix that gives a service only the rights from docs/adr/0004."""
        if self.gid == 0:
            return [python or sys.executable, "-m", self.module]
        wanted = ",".join(f"+{name}" for name in self.capabilities)
        bounding = f"-all,{wanted}" if wanted else "-all"
        raised = [f"--ambient-caps={wanted}"] if wanted else []
        groups = f"--groups={','.join(map(str, self.groups))}" if self.groups else "--clear-groups"
        return [
            "setpriv",
            f"--reuid={self.uid}",
            f"--regid={self.gid}",
            groups,
            "--no-new-privs",
            f"--inh-caps={bounding}",
            *raised,
            f"--bounding-set={bounding}",
            "--",
            python or sys.executable,
            "-m",
            self.module,
        ]


GOSSIP = Service("gossip", "weave_gossip", "gossip", GOSSIP_ID, GOSSIP_ID)
IPAM = Service("ipam", "weave_ipam", "ipam", IPAM_ID, IPAM_ID, (GOSSIP_ID, ROUTER_ID))
ROUTER = Service(
    "router",
    "weave_router",
    "router",
    ROUTER_ID,
    ROUTER_ID,
    (GOSSIP_ID, IPAM_ID, SLEEVE_ID),
    ("net_admin", "sys_admin"),
)
CNI_SHIM = Service(
    "cni-shim",
    "weave_cni_shim",
    "cni",
    0,
    CNI_ID,
    # The marks of the preflight are in the folder of gossip.
    (GOSSIP_ID, IPAM_ID, ROUTER_ID, NPC_ID),
    ("net_admin",),
)

# Needs a Kubernetes API server, so `all` does not include it.
NPC = Service("npc", "weave_npc", "npc", NPC_ID, NPC_ID, (GOSSIP_ID, IPAM_ID), ("net_admin",))
# Needs certificates, so `all` does not include it.
REMOTE = Service(
    "remote",
    "weave_remote",
    "remote",
    REMOTE_ID,
    REMOTE_ID,
    (GOSSIP_ID, IPAM_ID, ROUTER_ID, NPC_ID, CNI_ID, DIAGNOSIS_ID),
)
# For plain hosts, as root. `engines.isolate` keeps its files inside the node.
HOST = Service("host", "weave_host", "host", 0, 0)

SERVICES = (GOSSIP, IPAM, ROUTER, CNI_SHIM)
_BY_NAME = {service.name: service for service in (*SERVICES, NPC, REMOTE, HOST)}
ALL = "all"


def selected(name: str) -> tuple[Service, ...]:
    """The service with this name. `all` selects those of every lab. Raises LabError."""
    if name == ALL:
        return SERVICES
    if name in _BY_NAME:
        return (_BY_NAME[name],)
    raise LabError(f"{name!r} is not a service; there are {', '.join(_BY_NAME)}, and `{ALL}`")


def make_folders(node: NodeLayout) -> None:
    """Creates a node's directories with the owners and modes of docs/adr/0004. Idempotent."""
    for path in (node.conf_dir, node.bin_dir, node.log_dir, node.pod_dir, node.state_dir):
        path.mkdir(parents=True, exist_ok=True)
    for service in _BY_NAME.values():
        _ensure_owned(node.run_dir / service.folder, service.uid, service.gid, 0o750)
        _ensure_owned(node.state_dir / service.folder, service.uid, service.gid, 0o700)
    # The router listens there for the process `weave_sleeve`.
    _ensure_owned(node.run_dir / "sleeve", ROUTER_ID, SLEEVE_ID, 0o750)
    _ensure_owned(node.run_dir / "policies", NPC.uid, ROUTER_ID, 0o750)


def base_environment(lab: str, extra: Mapping[str, str]) -> dict[str, str]:
    """The environment of a process inside a lab. It has almost nothing from
    the caller's environment.

    WEAVE_LAB marks every process of a lab, so that leftovers can be found.
    """
    return {
        "PATH": _path(),
        "LANG": "C.UTF-8",
        "WEAVE_LAB": lab,
        **extra,
    }


@functools.cache
def _path() -> str:
    """The usual folders, and those of the caller's PATH with a program that they lack."""
    usual = f"{sys.prefix}/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    found = (shutil.which(name) for name in _PROGRAMS if not shutil.which(name, path=usual))
    return ":".join([usual, *dict.fromkeys(str(Path(each).parent) for each in found if each)])


def _ensure_owned(path: Path, uid: int, gid: int, mode: int) -> None:
    path.mkdir(parents=True, exist_ok=True)
    os.chown(path, uid, gid)
    path.chmod(mode)
