"""Rules for a migration, while another pod network runs on the same nodes.

A packet travels in the network of its destination, and the sender's node routes it there. So each
tunnel carries sources of the other range, and both nodes still see both directions.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from weave_model.prefix import Prefix
from weave_router.core.rules.closed_ports import ALL_PORTS
from weave_router.core.rules.expressions import HEADER, Chains, hook
from weave_router.core.rules.wireguard import Encryption

WEAVE_BRIDGE, FLANNEL_BRIDGE = BRIDGES = ("weave", "cni0")
# Weave Net's sleeve and fastdp, and flannel's VXLAN.
_TUNNEL_PORTS = ", ".join(str(port) for port in (6783, 6784, 8472) if port not in ALL_PORTS)
_OWN_PORTS = f"{ALL_PORTS[0]}-{ALL_PORTS[-1]}"
_SPOOFED = "counter name spoofed drop"
# kube-proxy's request for a masquerade.
_MASQUERADE_MARK = 0x4000
_BEFORE_IPTABLES = 90


@dataclass(frozen=True, slots=True)
class OldNetwork:
    """The network that pods move away from. Without `ranges` there is none."""

    ranges: tuple[Prefix, ...] = ()
    # The devices of its routes to other nodes, except bridges and uplinks.
    tunnels: frozenset[str] = frozenset()
    # Uplinks on which peers may send packets of pods without a tunnel.
    direct: tuple[str, ...] = ()


def with_rules(chains: Chains, old: OldNetwork, encryption: Encryption) -> Chains:
    """The chains, changed so that old and new pods reach each other with their own addresses."""
    if not old.ranges:
        return chains
    kept = [f"meta mark & {_MASQUERADE_MARK:#x} != 0 return", "fib saddr type local return"]
    changed = {**chains, "keep_source": (hook("nat", "postrouting", _BEFORE_IPTABLES), kept)}
    changed["to_old"] = hook("filter", "postrouting", _BEFORE_IPTABLES), []
    for each in old.ranges:
        ip, new = HEADER[each.family], f"@universe{each.family}"
        # The first translation of a connection is final, so neither network masquerades it.
        kept += [
            f"{ip} saddr {source} {ip} daddr {target} snat {ip} to {ip} saddr"
            for source, target in ((each, new), (new, each))
        ]
        for name, rules in _first_rules(each, old, encryption).items():
            changed[name] = changed[name][0], [*rules, *changed[name][1]]
    return changed


def _first_rules(prefix: Prefix, old: OldNetwork, encryption: Encryption) -> dict[str, list[str]]:
    f = prefix.family
    source, target = f"{HEADER[f]} saddr", f"{HEADER[f]} daddr"
    to_old_tunnel = f"udp dport {{ {_TUNNEL_PORTS} }} {source} @universe{f}"
    old_to_new = f"{source} {prefix} {target} @universe{f}"
    new_to_old = f"{source} @remote{f} {target} {prefix}"
    devices = [*BRIDGES, *old.tunnels]
    from_afar, or_direct = _names([WEAVE_BRIDGE, *old.tunnels]), _names([*devices, *old.direct])
    return {
        "from_tunnel": [
            f"{source} {prefix} {target} @local{f} goto fragments",
            f"{source} {prefix} {target} @remote{f} goto transit",
        ],
        # Not to the node itself, where a host port could lead a forged packet on to a new pod.
        "from_elsewhere": [f"iifname {from_afar} {new_to_old} fib daddr type != local accept"],
        # Policies take such a source for an old pod.
        "guard_fwd": [
            f"{old_to_new} iifname != {encryption.tunnels} iifname != {or_direct} {_SPOOFED}"
        ],
        # Without the old network's route they would take the default route, unencrypted.
        "to_old": [
            f'{target} {prefix} {source} @universe{f} oif != "lo" oifname != {or_direct} drop'
        ],
        # On a bridge each old pod is a next hop, and would count against that limit.
        "leaving": [f"{target} {prefix} accept"],
        # Inside the tunnel of the other network, the packet of a pod could have any source.
        "guard": [
            f"udp dport {_OWN_PORTS} iifname {_names(devices)} {source} @peers{f} {_SPOOFED}"
        ],
        "guard_in": [f"{to_old_tunnel} drop"],
        "mesh_in": [f"{source} {prefix} goto mesh_ports"],
        "new_out": [
            f"{to_old_tunnel} {target} @peers{f} drop",
            f"{source} {prefix} {target} @peers{f} goto mesh_ports",
        ],
    }


def _names(devices: Iterable[str]) -> str:
    return "{ " + ", ".join(f'"{name}"' for name in sorted(devices)) + " }"
