"""Rules for a migration, while another pod network runs on the same nodes.

A packet travels in the network of its destination, and the sender's node routes it there. So each
tunnel carries sources of the other range, and both nodes still see both directions.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from weave_model.prefix import Family, Prefix
from weave_router.core.old_network import OldNetwork
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain, drop
from weave_router.core.rules.closed_ports import ALL_PORTS
from weave_router.core.rules.expressions import HEADER, hook
from weave_router.core.rules.options import Addition, RulesetOptions
from weave_router.core.rules.wireguard import Encryption

# Weave Net's sleeve and fastdp, and VXLAN. `weave migration check` refuses other ports.
_TUNNEL_PORTS = ", ".join(str(port) for port in (4789, 6783, 6784, 8472) if port not in ALL_PORTS)
_IPIP = 4
_OWN_PORTS = f"{ALL_PORTS[0]}-{ALL_PORTS[-1]}"
_SPOOFED = "counter name spoofed"
_OLD_TUNNEL = "new pods must not reach the tunnel of the old network"
# kube-proxy's request for a masquerade.
_MASQUERADE_MARK = 0x4000
_BEFORE_IPTABLES = 90


def addition(options: RulesetOptions) -> Addition:
    """All rules. Without an old network there are none."""
    old = options.old
    rules = {
        Anchor.GUARD_FIRST: _forged_tunnels(old),
        Anchor.FROM_TUNNEL_FIRST: _from_tunnel(old),
        Anchor.FROM_ELSEWHERE_FIRST: _from_elsewhere(old),
        Anchor.GUARD_IN_FIRST: _guard_in(old),
        Anchor.MESH_IN_FIRST: _mesh_in(old),
        Anchor.GUARD_FWD_FIRST: _forged_sources(old, options.encryption),
        Anchor.LEAVING_FIRST: _leaving(old),
        Anchor.NEW_OUT_FIRST: _new_out(old),
    }
    return Addition("migration", {at: list(each) for at, each in rules.items()}, list(_chains(old)))


def _chains(old: OldNetwork) -> Iterator[Chain]:
    """With these and the rules below, old and new pods see the addresses of each other."""
    if old.ranges:
        before = "postrouting", _BEFORE_IPTABLES
        yield Chain("keep_source", list(_keep_source(old)), hook("nat", *before))
        yield Chain("to_old", list(_to_old(old)), hook("filter", *before))


def _forged_tunnels(old: OldNetwork) -> Iterator[str]:
    """For `guard`. Inside the tunnel of the other network, the packet of a pod could have any
    source."""
    devices = _names([*old.pod_devices, *old.tunnels])
    for _, ip, f in _ranges(old):
        yield drop(
            f"udp dport {_OWN_PORTS} iifname {devices} {ip} saddr @peers{f} {_SPOOFED}",
            "a packet from the old network must not pass for one of a peer",
        )


def _from_tunnel(old: OldNetwork) -> Iterator[str]:
    """For `from_tunnel`: packets of old pods of other nodes."""
    for prefix, ip, f in _ranges(old):
        yield f"{ip} saddr {prefix} {ip} daddr @local{f} goto fragments"
        yield f"{ip} saddr {prefix} {ip} daddr @remote{f} goto transit"


def _from_elsewhere(old: OldNetwork) -> Iterator[str]:
    """For `from_elsewhere`: packets of new pods of other nodes, to old pods."""
    from_afar = _names([*old.wide_bridges, *old.tunnels])
    for prefix, ip, f in _ranges(old):
        new_to_old = f"{ip} saddr @remote{f} {ip} daddr {prefix}"
        # Not to the node itself, where a host port could lead a forged packet on to a new pod.
        yield f"iifname {from_afar} {new_to_old} fib daddr type != local accept"


def _forged_sources(old: OldNetwork, encryption: Encryption) -> Iterator[str]:
    """For `guard_fwd`. Policies take such a source for an old pod."""
    elsewhere = f"iifname != {encryption.tunnels} iifname != {_all_devices(old)}"
    for prefix, ip, f in _ranges(old):
        yield drop(
            f"{ip} saddr {prefix} {ip} daddr @universe{f} {elsewhere} {_SPOOFED}",
            "the source is an old pod, but the packet comes from neither network",
        )


def _leaving(old: OldNetwork) -> list[str]:
    """For `leaving`. On a bridge each old pod is a next hop, and would count against that limit."""
    return [f"{ip} daddr {prefix} accept" for prefix, ip, _ in _ranges(old)]


def _guard_in(old: OldNetwork) -> list[str]:
    """For `guard_in`: new pods cannot reach the old tunnel of this node."""
    return [drop(each, _OLD_TUNNEL) for _, _, f in _ranges(old) for each in _to_old_tunnel(f)]


def _mesh_in(old: OldNetwork) -> list[str]:
    """For `mesh_in`: old pods cannot reach the mesh ports of this node."""
    return [f"{ip} saddr {prefix} goto mesh_ports" for prefix, ip, _ in _ranges(old)]


def _new_out(old: OldNetwork) -> Iterator[str]:
    """For `new_out`: the same two for the ports of peers."""
    for prefix, ip, f in _ranges(old):
        yield from (drop(f"{each} {ip} daddr @peers{f}", _OLD_TUNNEL) for each in _to_old_tunnel(f))
        yield f"{ip} saddr {prefix} {ip} daddr @peers{f} goto mesh_ports"


def _keep_source(old: OldNetwork) -> Iterator[str]:
    yield f"meta mark & {_MASQUERADE_MARK:#x} != 0 return"
    yield "fib saddr type local return"
    for each in old.ranges:
        ip, new = HEADER[each.family], f"@universe{each.family}"
        # The first translation of a connection is final, so neither network masquerades it.
        for source, target in ((each, new), (new, each)):
            yield f"{ip} saddr {source} {ip} daddr {target} snat {ip} to {ip} saddr"


def _to_old(old: OldNetwork) -> Iterator[str]:
    """Without the old network's route, packets would take the default route, unencrypted."""
    elsewhere = f'oif != "lo" oifname != {_all_devices(old)}'
    for prefix, ip, f in _ranges(old):
        yield drop(
            f"{ip} daddr {prefix} {ip} saddr @universe{f} {elsewhere}",
            "the old network has no route to this pod",
        )


def _ranges(old: OldNetwork) -> list[tuple[Prefix, str, Family]]:
    """Each range with its header and family, in the order of their rules."""
    return [(each, HEADER[each.family], each.family) for each in reversed(old.ranges)]


def _to_old_tunnel(family: Family) -> list[str]:
    tunnels = f"udp dport {{ {_TUNNEL_PORTS} }}", f"meta l4proto {_IPIP}"
    return [f"{each} {HEADER[family]} saddr @universe{family}" for each in tunnels]


def _all_devices(old: OldNetwork) -> str:
    return _names([*old.pod_devices, *old.tunnels, *old.direct])


def _names(devices: Iterable[str]) -> str:
    return "{ " + ", ".join(f'"{name}"' for name in sorted(devices)) + " }"
