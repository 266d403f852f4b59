"""What `PeerPaths` asks its driver to do."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.paths.port_trials import Datagram
from weave_router.core.paths.prober import Probe
from weave_router.core.paths.probes import ProbeKind
from weave_router.core.planner.wireguard import Tunnel


@dataclass(frozen=True, slots=True)
class Replan:
    """The kernel must follow `wanted`. The answer is `kernel_applied`."""


@dataclass(frozen=True, slots=True)
class SendProbe:
    """The answer, if any, is `probe_answered`."""

    kind: ProbeKind
    probe: Probe


@dataclass(frozen=True, slots=True)
class SendPortProbe:
    """The answer, if any, is `port_probe_received`."""

    datagram: Datagram
    source: Prefix | None


@dataclass(frozen=True, slots=True)
class FindWireGuard:
    """Asks whether the node can have a device. The answer is `wireguard_found`."""


@dataclass(frozen=True, slots=True)
class ArrangeDevices:
    """Gives the device of each key round its peers; None: they stay. The answer is
    `devices_arranged`."""

    tunnels: Mapping[int, Mapping[PeerName, Tunnel] | None]


@dataclass(frozen=True, slots=True)
class FindTcpPath:
    """gossip's call of this name, for the device of a key round. The answer is `tcp_path_found`."""

    peer: PeerName
    round: int
    only_existing: bool
    udp_open: bool
    udp_blocked: bool


Effect = Replan | SendProbe | SendPortProbe | FindWireGuard | ArrangeDevices | FindTcpPath
