"""The chains of the table `inet weave` that filter packets. `ruleset` describes their purpose.

Each chain at a hook begins with a test that decides about nearly all packets. The other tests are
in separate chains. Chains of type nat see only the first packet of a connection, or a later one if
the first was dropped. They have the tests that are needed only once per connection (docs/adr/0012).
"""

from __future__ import annotations

from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.rules import closed_ports, limits, origins, spare_port, wireguard
from weave_router.core.rules.closed_ports import TUNNEL_PORT, Closed, Place, Ports
from weave_router.core.rules.expressions import (
    ECHO,
    HEADER,
    ICMP,
    ICMPV6,
    PODS,
    PROBES,
    TUNNELS,
    Chains,
    hook,
)
from weave_router.core.rules.wireguard import Encryption

NEIGHBOUR_DISCOVERY = (
    "{ nd-router-solicit, nd-router-advert, nd-neighbor-solicit, nd-neighbor-advert, nd-redirect }"
)
# Decides about nearly all packets at once. Other protocols may have any data in the place of a
# port, so matching packets are tested again.
_TO_MESH_PORTS = f"th dport {closed_ports.ALL_PORTS[0]}-{closed_ports.ALL_PORTS[-1]}"
# Before all other chains that translate addresses: the kernel stops at the first that does.
_FIRST = -199


def chains(*, exposed: bool, encryption: Encryption) -> Chains:
    """All chains that filter packets."""
    guard_in = wireguard.datagrams(encryption, "saddr @peers")
    guard_in += _guard_in(encryption, exposed=exposed)
    guard_out = wireguard.datagrams(encryption, "daddr @peers")
    guard_out += _guard_out(encryption, exposed=exposed)
    return {
        **wireguard.chains(encryption),
        **limits.chains(encryption.devices if encryption.is_process else ()),
        **origins.chains(encryption),
        **spare_port.chains(encryption),
        "mesh_ports": ("", _drops(closed_ports.MESH_PORTS)),
        "mesh_in": ("", _mesh_in()),
        "mesh_fwd": ("", _mesh_fwd()),
        "loopback": ("", ["ct status dnat accept", "drop"]),
        "redirects": ("", _redirects()),
        "guard_in": (hook("filter", "input", -300), guard_in),
        "guard_out": (hook("filter", "output", -300), guard_out),
        "guard_fwd": (hook("filter", "forward", -300), _guard_fwd(encryption)),
        "new_from": (hook("nat", "prerouting", _FIRST), _new_from()),
        "new_out": (hook("nat", "postrouting", _FIRST), _new_out()),
    }


def _guard_in(encryption: Encryption, *, exposed: bool) -> list[str]:
    rules = (
        [f"iifname {encryption.names} udp dport {TUNNEL_PORT} accept"] if encryption.devices else []
    )
    for stem in encryption.clear_peers:
        # These sources cannot come from a pod or a tunnel: the chain `guard` has checked them.
        rules += [f"udp dport {TUNNEL_PORT} {HEADER[f]} saddr @{stem}{f} accept" for f in Family]
    rules.append(f"{_TO_MESH_PORTS} jump mesh_in")
    # Some hosts let packets from outside reach the loopback device (route_localnet).
    rules.append(f"iifgroup {naming.POD_GROUP} ip daddr 127.0.0.0/8 goto loopback")
    # All neighbours there are permanent. Each sender of these would add another entry.
    rules.append(f"iifgroup {naming.TUNNEL_GROUP} icmpv6 type {NEIGHBOUR_DISCOVERY} drop")
    if not exposed:
        rules += [f"iifname {TUNNELS} {PROBES} accept"]
        rules += [f"iifname {TUNNELS} ip saddr @ends4 {ECHO} accept"]
        rules += [f"iifname {PODS} drop", f"iifname {TUNNELS} drop"]
        rules += [f"iifname {encryption.names} drop"] if encryption.devices else []
    return rules


def _mesh_in() -> list[str]:
    return [
        f"iifname {PODS} goto mesh_ports",
        f"iifname {TUNNELS} goto mesh_ports",
        # They used a direct path, or their node was told not to track them.
        *(f"{HEADER[f]} saddr @remote{f} goto mesh_ports" for f in Family),
        f"udp dport {TUNNEL_PORT} drop",
        *spare_port.inward(),
    ]


def _guard_fwd(encryption: Encryption) -> list[str]:
    # The other node would take the packet for one of the tunnel, and inside it could have any
    # source. The tunnel's own packets are not forwarded. A process tells them apart by itself.
    is_kernel = encryption.devices and not encryption.is_process
    closed = [f"oifname {encryption.names} udp dport {TUNNEL_PORT} drop"] if is_kernel else []
    return [*closed, f"{_TO_MESH_PORTS} jump mesh_fwd", *limits.where_pods_leave()]


def _mesh_fwd() -> list[str]:
    """Drops VXLAN and trials that could leave with the address of this node.

    `new_out` does not see answers, and a masquerade can give a connection any source port. Here
    fragments are reassembled, and the source is not translated yet. Other answers must pass.
    """
    forged = (
        f"udp dport {_span(closed_ports.VXLAN_PORTS)} {spare_port.IS_VXLAN}",
        f"udp dport {_span(closed_ports.ALL_PORTS)} {spare_port.IS_TRIAL}",
    )
    return [
        # Another peer may send through this node.
        *(f"{HEADER[f]} saddr @peers{f} return" for f in Family),
        *(
            f"{kind} {HEADER[f]} daddr {where}{f} drop"
            for kind in forged
            for f in Family
            # A network of the hosts may be inside the universe.
            for where in ("!= @universe", "@peers")
        ),
    ]


def _guard_out(encryption: Encryption, *, exposed: bool) -> list[str]:
    inner = f"oifname {encryption.names} udp dport {TUNNEL_PORT} notrack accept"
    rules = [inner] if encryption.devices else []
    # No pod and no tunnel leads to a peer's address.
    for stem, verdict in encryption.verdicts.items():
        rules += [f"udp dport {TUNNEL_PORT} {HEADER[f]} daddr @{stem}{f} {verdict}" for f in Family]
    rules += spare_port.outward(encryption)
    if not exposed:
        # ICMP errors of the kernel about packets of pods may leave.
        errors = "{ destination-unreachable, time-exceeded, parameter-problem }"
        errors6 = "{ destination-unreachable, packet-too-big, time-exceeded, parameter-problem }"
        rules.append(f"oifname {TUNNELS} {PROBES} accept")
        rules.append(f"oifname {TUNNELS} ip daddr @ends4 {ECHO} accept")
        for devices in (PODS, TUNNELS):
            rules += [
                f"oifname {devices} icmp type {errors} accept",
                f"oifname {devices} icmpv6 type {errors6} accept",
                f"oifname {devices} drop",
            ]
    if encryption.refuses_clear:
        # A forwarding entry can still name an address that has left the sets. Behind NAT, WireGuard
        # and any client can have these ports, too.
        rules.append(f"udp dport {_span(closed_ports.VXLAN_PORTS)} {spare_port.IS_VXLAN} drop")
    return [*rules, f"meta l4proto {{ {ICMP}, {ICMPV6} }} jump redirects"]


def _redirects() -> list[str]:
    return [
        f"oifname {devices} {redirect} drop"
        for devices in (PODS, TUNNELS, f'"{naming.BRIDGE}"')
        for redirect in ("icmp type redirect", "icmpv6 type nd-redirect")
    ]


def _new_from() -> list[str]:
    return [
        f"iifname {PODS} iifgroup != {naming.POD_GROUP} drop",
        f"iifname {TUNNELS} iifgroup != {naming.TUNNEL_GROUP} drop",
        # A pod may have put this device on the node. In the group of pods it has no binding.
        f"iifgroup {naming.TUNNEL_GROUP} iifname != {TUNNELS} drop",
        *limits.at_the_beginning(),
    ]


def _new_out() -> list[str]:
    # Masqueraded, packets of any container would come from this node. The tunnel's own packets come
    # here, too, if another table sets a tracking zone.
    tunnels = [
        f"{HEADER[f]} daddr @peers{f} {HEADER[f]} saddr != @peers{f} "
        f"fib saddr type != local udp dport {_span(closed_ports.VXLAN_PORTS)} drop"
        for f in Family
    ]
    # Packets from a tunnel are matched by source, since the tunnel's own packets have its device,
    # too.
    return tunnels + [
        f"{origin} {rule}"
        for f in Family
        for origin in (f"iifname {PODS}", f"{HEADER[f]} saddr @remote{f}")
        for row in closed_ports.CLOSED
        for rule in _closing(row, f)
    ]


def _closing(row: Closed, family: Family) -> list[str]:
    """The rules for one row of the table, for packets of pods."""
    if row.place is Place.PEER:
        where = f"{HEADER[family]} daddr @peers{family}"
    else:
        where = f"{HEADER[family]} daddr != @universe{family}"
    if row.only_translated:
        where = f"ct status dnat {where}"
    is_chain = row.ports is closed_ports.MESH_PORTS
    return [f"{where} {rule}" for rule in (["goto mesh_ports"] if is_chain else _drops(row.ports))]


def _drops(ports: Ports) -> list[str]:
    names = {closed_ports.UDP: "udp", closed_ports.TCP: "tcp"}
    return [f"{names[each]} dport {_span(numbers)} drop" for each, numbers in ports.items()]


def _span(ports: range) -> str:
    return f"{ports[0]}-{ports[-1]}" if len(ports) > 1 else str(ports[0])
