"""Which packets may take the fast path (docs/adr/0022). No I/O.

The programs in the kernel learn connections from packets. They only need to know this node's end of
the tunnels, the peers behind them, and the devices where they run.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from weave_model.prefix import Family, Prefix
from weave_router.core import naming
from weave_router.core.encryption import Mode
from weave_router.core.planner.inputs import Inputs
from weave_router.core.planner.peer_path import (
    Transport,
)

# Why a paused fast path does nothing.
PAUSED = "`weave fastpath off` has switched it off. `weave fastpath on` or a restart ends this"


@dataclass(frozen=True, slots=True)
class FlowCache:
    """What the programs need to know."""

    # The end of this node's tunnels.
    address: Prefix
    mac: bytes
    # The devices that lead to other nodes.
    uplinks: frozenset[str]
    # The MTU of the path to each peer, by its underlay address.
    peers: Mapping[Prefix, int]
    # The host ends of pods.
    pods: frozenset[str]
    # Those whose ports other CNI plugins may still configure.
    new_pods: frozenset[str] = frozenset()
    # All packets take the normal path until this ends.
    is_paused: bool = False
    # The smallest MTU of the direct paths. 0: there are none.
    direct_mtu: int = 0


@dataclass(frozen=True, slots=True)
class Counters:
    """Packets since the programs were loaded."""

    # To other nodes, from other nodes, and between pods of this node.
    sent: int = 0
    received: int = 0
    local: int = 0
    # Connections that were stored or renewed.
    learned: int = 0
    # Packets that took the normal path: their connection had to be checked again, or was unknown.
    stale: int = 0
    missed: int = 0
    # Packets to and from other nodes that passed the rules, but skipped them as tunnel packets.
    wrapped: int = 0
    unwrapped: int = 0


@dataclass(frozen=True, slots=True)
class Found:
    """The state of the programs. `reason`: why they do nothing."""

    reason: str = ""
    counters: Counters = Counters()
    # Devices without the programs, and why.
    left_alone: Mapping[str, str] = field(default_factory=dict)
    # The tunnel device and the uplinks, if they have the programs.
    exits: frozenset[str] = frozenset()


def wanted(inputs: Inputs, pods: Iterable[str]) -> FlowCache | str:
    """What the programs should know, or the reason why the node has no fast path.

    `pods`: the host ends of pods.
    """
    options = inputs.options
    address = next((a for a in options.underlay if a.family is Family.IPV4), None)
    if address is None:
        return "it needs tunnels over IPv4"
    if options.encryption is not Mode.OFF:
        return "packets to other nodes may be encrypted"
    return FlowCache(
        address,
        naming.tunnel_mac(options.name),
        frozenset(options.uplinks),
        _peers(inputs),
        frozenset(pods),
        direct_mtu=_direct_mtu(inputs),
    )


def _direct_mtu(inputs: Inputs) -> int:
    of_pods, paths = inputs.options.mtu, (inputs.settled_paths or {}).values()
    mtus = [path.route.mtu or of_pods for path in paths if path.transport is Transport.DIRECT]
    return min(of_pods, *mtus) if mtus else 0


def _peers(inputs: Inputs) -> dict[Prefix, int]:
    """The peers that are reached by a tunnel of their own. Beside a direct path, it carries IPv6.

    A relay is left out: the path behind it may have a smaller MTU. So is a peer at the spare port:
    the programs know only the port of the device. And a peer may accept only encrypted packets.
    """
    options, paths = inputs.options, inputs.settled_paths or {}
    relays = {path.route.via for path in paths.values()}
    device_mtu = min(options.mtu, options.tunnel_mtus.get(Family.IPV4, options.mtu))
    return {
        hop.address: (path.route.tunnel_mtu if path.route.link else path.route.mtu) or device_mtu
        for name, path in paths.items()
        if path.transport in (Transport.VXLAN, Transport.DIRECT)
        if not path.on_fallback_port and name not in relays
        if (hop := path.hop) and hop.address.family is Family.IPV4
    }
