"""The ports and names that weave-net uses on a host. They all follow from one base port.

With the default port they are those of Weave Net. With any other they differ, so both networks can
run on one host. All nodes of a cluster have the same base port.
"""

from __future__ import annotations

import os
from dataclasses import dataclass

VARIABLE = "WEAVE_BASE_PORT"
DEFAULT_PORT = 6783
# Those of Weave Net, and our HTTP ports that do not follow the base port.
_RESERVED = range(6780, 6793)
_PORT_COUNT = 6
_ALLOWED = (range(1024, _RESERVED.start - _PORT_COUNT + 1), range(_RESERVED.stop, 65531))
_ADVICE = f"use {DEFAULT_PORT}, " + " or ".join(f"{r[0]} to {r[-1]}" for r in _ALLOWED)


@dataclass(frozen=True, slots=True)
class Footprint:
    """Raises ValueError if the ports that follow from `port` cannot be used."""

    # The TCP port of the mesh, and the spare UDP port.
    port: int = DEFAULT_PORT

    def __post_init__(self) -> None:
        if not self.is_default and not any(self.port in each for each in _ALLOWED):
            raise ValueError(f"{self.port} cannot be the base port: {_ADVICE}")

    @classmethod
    def parse(cls, text: str) -> Footprint:
        """The footprint for a value of the variable. An empty one gives the default."""
        # As with all variables, the value may come from a file.
        text = text.rstrip("\r\n")
        if text and not (text.isascii() and text.isdigit()):
            raise ValueError(f"{text!r} is not a port: {_ADVICE}")
        return cls(int(text or DEFAULT_PORT))

    @property
    def is_default(self) -> bool:
        """Whether ports and names are those of Weave Net."""
        return self.port == DEFAULT_PORT

    @property
    def vxlan_port(self) -> int:
        """The UDP port of VXLAN."""
        return self.port + 1

    @property
    def wireguard_ports(self) -> tuple[int, int]:
        """The UDP ports of WireGuard for even and for odd rounds of keys."""
        return self.port + 2, self.port + 3

    @property
    def udp_ports(self) -> range:
        """All UDP ports between nodes."""
        return range(self.port, self.port + 4)

    @property
    def router_http_port(self) -> int:
        """The port for the router's health and metrics."""
        return self.port + 1

    @property
    def npc_http_port(self) -> int:
        """The port for npc's health and metrics."""
        return 6781 if self.is_default else self.port + 4

    @property
    def metrics_port(self) -> int:
        """The port for the metrics of all services."""
        return 6782 if self.is_default else self.port + 5

    @property
    def bridge(self) -> str:
        """The device with the node's overlay addresses."""
        return "weave" if self.is_default else "weave-host"

    @property
    def pod_link_prefix(self) -> str:
        """How the host ends of pods begin. Weave Net's `weave reset` deletes all `vethwe*`."""
        return "vethwepl" if self.is_default else "weavepod"

    @property
    def vxlan_devices(self) -> tuple[str, str]:
        """The tunnels over IPv4 and over IPv6."""
        return f"vxlan-{self.vxlan_port}", f"vxlan6-{self.vxlan_port}"

    @property
    def executable(self) -> str:
        """The name of the CNI plugin."""
        return "weave-net" if self.is_default else "weave-cni"

    @property
    def log_group(self) -> int:
        """npc's NFLOG group. Weave Net's policy controller exits if it cannot have 86."""
        return 86 if self.is_default else 186


# It is read at import, because rules and defaults of options are constants that contain it.
try:
    FOOTPRINT = Footprint.parse(os.environ.get(VARIABLE, ""))
except ValueError as error:
    raise SystemExit(f"{VARIABLE}: {error}") from None
