"""The chains of the table `inet weave` that filter packets after `origins` has checked them.

Each chain at a hook begins with a test that decides about nearly all packets. The other tests are
in separate chains. Chains of type nat see only the first packet of a connection, or a later one if
the first was dropped. They have the tests that are needed only once per connection (docs/adr/0012).
"""

from __future__ import annotations

from collections.abc import Iterator

from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.rules import (
    closed_ports,
    direct_probes,
    openings,
    outsiders,
    short_ttl,
    spare_port,
    tcp_flags,
    trials,
    users,
    wireguard,
)
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain, drop, when
from weave_router.core.rules.closed_ports import TUNNEL_PORT, Ports
from weave_router.core.rules.expressions import (
    ECHO,
    HEADER,
    ICMP,
    ICMPV6,
    PODS,
    PROBES,
    TO_OUTSIDE,
    TUNNELS,
    hook,
)
from weave_router.core.rules.options import RulesetOptions
from weave_router.core.rules.wireguard import Encryption

NEIGHBOUR_DISCOVERY = (
    "{ nd-router-solicit, nd-router-advert, nd-neighbor-solicit, nd-neighbor-advert, nd-redirect }"
)
# Decides about nearly all packets at once. Other protocols may have any data in the place of a
# port, so matching packets are tested again.
_TO_MESH_PORTS = f"th dport {closed_ports.ALL_PORTS[0]}-{closed_ports.ALL_PORTS[-1]}"
# Before all other chains that translate addresses: the kernel stops at the first that does.
_FIRST = -199
# A router without its store recognises `weave hide` by this comment, also in a later release.
NOT_EXPOSED = "the host is not exposed to the pod network"
# The clients of DHCP and DHCPv6. Servers and relays have other ports.
_TO_DHCP_CLIENT = "udp dport { 68, 546 }"
_NO_SERVER = "a pod must not configure a node"
_FORGED = "a forwarded packet must not pass for one of the tunnel"


def chains(options: RulesetOptions) -> list[Chain]:
    """The chains at the hooks, and those behind them."""
    return [
        Chain("mesh_ports", _drops(closed_ports.MESH_PORTS)),
        Chain("mesh_in", _mesh_in()),
        Chain("mesh_fwd", _mesh_fwd()),
        Chain("mesh_out", list(short_ttl.balanced())),
        Chain("unrouted", _unrouted(options)),
        Chain("configuring", _configuring(options.encryption)),
        Chain("loopback", _loopback()),
        Chain("redirects", _redirects()),
        Chain("guard_in", _guard_in(options), hook("filter", "input", -300)),
        Chain("guard_out", _guard_out(options), hook("filter", "output", -300)),
        Chain("guard_fwd", _guard_fwd(options), hook("filter", "forward", -300)),
        Chain("new_from", _new_from(options), hook("nat", "prerouting", _FIRST)),
        Chain("new_out", _new_out(), hook("nat", "postrouting", _FIRST)),
    ]


def _guard_in(options: RulesetOptions) -> list[str]:
    """Pods cannot reach this node's mesh and tunnel ports (after DNAT) or its loopback device. Only
    known peers may send tunnel packets."""
    encryption = options.encryption
    return [
        Anchor.GUARD_IN_FIRST,
        *when(options.settings.direct, *direct_probes.inward()),
        Anchor.GUARD_IN_BEFORE_TUNNELS,
        *wireguard.datagrams(encryption, "saddr @peers"),
        *when(encryption.devices, f"iifname {encryption.names} udp dport {TUNNEL_PORT} accept"),
        # These sources cannot come from a pod or a tunnel: the chain `guard` has checked them.
        *(
            f"udp dport {TUNNEL_PORT} {short_ttl.IS_LONG[f]} {HEADER[f]} saddr @{stem}{f} accept"
            for stem in encryption.clear_peers
            for f in Family
        ),
        f"{_TO_MESH_PORTS} jump mesh_in",
        *tcp_flags.INPUT,
        Anchor.GUARD_IN_AFTER_TUNNELS,
        f"{_TO_DHCP_CLIENT} jump configuring",
        "icmpv6 type nd-router-advert jump configuring",
        # Some hosts let packets from outside reach the loopback device (route_localnet).
        f"iifgroup {naming.POD_GROUP} ip daddr 127.0.0.0/8 goto loopback",
        # All neighbours there are permanent. Each sender of these would add another entry.
        drop(
            f"iifgroup {naming.TUNNEL_GROUP} icmpv6 type {NEIGHBOUR_DISCOVERY}",
            "the tunnel has no neighbour discovery",
        ),
        *when(not options.exposed, *_unexposed_in(encryption)),
    ]


def _unexposed_in(encryption: Encryption) -> list[str]:
    return [
        f"iifname {TUNNELS} {PROBES} accept",
        f"iifname {TUNNELS} ip saddr @ends4 {ECHO} accept",
        drop(f"iifname {PODS}", NOT_EXPOSED),
        drop(f"iifname {TUNNELS}", NOT_EXPOSED),
        *when(encryption.devices, drop(f"iifname {encryption.names}", NOT_EXPOSED)),
    ]


def _configuring(encryption: Encryption) -> list[str]:
    """By device, because the LAN and its DHCP server may be inside the universe."""
    ours = f"iifgroup {{ {naming.POD_GROUP}, {naming.TUNNEL_GROUP} }}"
    origins = [ours, f'iifname "{naming.GROUPS_DEVICE}"', "ip saddr @direct4"]
    origins += when(encryption.devices, f"iifname {encryption.names}")
    return [drop(origin, _NO_SERVER) for origin in origins]


def _loopback() -> list[str]:
    return ["ct status dnat accept", drop("", "pods must not reach the loopback device of a node")]


def _mesh_in() -> list[str]:
    return [
        Anchor.MESH_IN_FIRST,
        f"iifname {PODS} goto mesh_ports",
        f"iifname {TUNNELS} goto mesh_ports",
        # They used a direct path, or their node was told not to track them.
        *(f"{HEADER[f]} saddr @remote{f} goto mesh_ports" for f in Family),
        drop(f"udp dport {TUNNEL_PORT}", "the sender is no peer that may send plain VXLAN"),
        *short_ttl.inward(),
        *spare_port.inward(),
    ]


def _guard_fwd(options: RulesetOptions) -> list[str]:
    """Only VXLAN and trials of peers pass to the ports of the mesh on a host, also as answers.
    Packets that leave the overlay from a pod must belong to a connection, and have limits."""
    encryption = options.encryption
    is_kernel = encryption.devices and not encryption.is_process
    return [
        Anchor.GUARD_FWD_FIRST,
        # The other node would take the packet for one of the tunnel, and inside it could have any
        # source. The tunnel's own packets are not forwarded. A process tells them apart by itself.
        *when(is_kernel, drop(f"oifname {encryption.names} udp dport {TUNNEL_PORT}", _FORGED)),
        f"{_TO_MESH_PORTS} jump mesh_fwd",
        outsiders.FORWARD,
        tcp_flags.FORWARD,
        f"{TO_OUTSIDE} ct status snat jump unrouted",
        Anchor.GUARD_FWD_BEFORE_LEAVING,
        Anchor.GUARD_FWD_LEAVING,
        Anchor.GUARD_FWD_AFTER_LEAVING,
        Anchor.GUARD_FWD_LAST,
    ]


def _mesh_fwd() -> list[str]:
    """Drops VXLAN and trials that could leave with the address of this node.

    `new_out` does not see answers, and a masquerade can give a connection any source port. Here
    fragments are reassembled, and the source is not translated yet. Other answers must pass.
    """
    vxlan = f"udp dport {_span(closed_ports.VXLAN_PORTS)} {spare_port.IS_VXLAN}"
    trial = f"udp dport {_span(closed_ports.ALL_PORTS)} {spare_port.IS_TRIAL}"

    def drops(kind: str, where: str) -> list[str]:
        return [drop(f"{kind} {HEADER[f]} daddr {where}{f}", _FORGED) for f in Family]

    return [
        # Another peer may send through this node.
        *(f"{HEADER[f]} saddr @peers{f} return" for f in Family),
        # A network of the hosts may be inside the universe.
        *drops(vxlan, "@peers"),
        *drops(trial, "@peers"),
        *drops(trial, "!= @universe"),
        *short_ttl.forwarded(),
        *drops(vxlan, "!= @universe"),
    ]


def _unrouted(options: RulesetOptions) -> list[str]:
    """If a pod has lost its route, its packets take the default route. The kernel would then end
    each masqueraded connection to it, such as one through a NodePort, for the change of device."""
    if options.shares_universe:
        return []
    return [
        drop(
            f"{ip} daddr @universe{f} rt {ip} nexthop != @universe{f} rt {ip} nexthop != @peers{f}",
            "the route to the pod is missing",
        )
        for f, ip in HEADER.items()
    ]


def _guard_out(options: RulesetOptions) -> list[str]:
    """What this node itself may send into tunnels and to pods."""
    encryption = options.encryption
    inner = f"oifname {encryption.names} udp dport {TUNNEL_PORT} notrack accept"
    vxlan = f"udp dport {_span(closed_ports.VXLAN_PORTS)} {spare_port.IS_VXLAN}"
    return [
        users.OUTPUT,
        openings.OUTPUT,
        Anchor.GUARD_OUT_FIRST,
        *wireguard.datagrams(encryption, "daddr @peers"),
        *when(encryption.devices, inner),
        # No pod and no tunnel leads to a peer's address.
        *(
            f"udp dport {TUNNEL_PORT} {HEADER[f]} daddr @{stem}{f} {verdict}"
            for stem, verdict in encryption.verdicts.items()
            for f in Family
        ),
        *spare_port.outward(encryption),
        # IPVS sends the packets of pods from here.
        f"{_TO_MESH_PORTS} jump mesh_out",
        tcp_flags.OUTPUT,
        *when(not options.exposed, *_unexposed_out()),
        # A forwarding entry can still name an address that has left the sets. Behind NAT, WireGuard
        # and any client can have these ports, too.
        *when(encryption.refuses_clear, drop(vxlan, wireguard.MUST_ENCRYPT)),
        f"meta l4proto {{ {ICMP}, {ICMPV6} }} jump redirects",
        *when(encryption.devices, f"meta l4proto {{ {ICMP}, {ICMPV6} }} jump quotes"),
    ]


def _unexposed_out() -> Iterator[str]:
    # ICMP errors of the kernel about packets of pods may leave.
    errors = "{ destination-unreachable, time-exceeded, parameter-problem }"
    errors6 = "{ destination-unreachable, packet-too-big, time-exceeded, parameter-problem }"
    yield f"oifname {TUNNELS} {PROBES} accept"
    yield f"oifname {TUNNELS} ip daddr @ends4 {ECHO} accept"
    for devices in (PODS, TUNNELS):
        yield f"oifname {devices} icmp type {errors} accept"
        yield f"oifname {devices} icmpv6 type {errors6} accept"
        yield drop(f"oifname {devices}", NOT_EXPOSED)


def _redirects() -> list[str]:
    """They would tell pods on the same node to send to each other directly."""
    return [
        drop(f"oifname {devices} {redirect}", "pods must get no ICMP redirects")
        for devices in (PODS, TUNNELS, f'"{naming.BRIDGE}"')
        for redirect in ("icmp type redirect", "icmpv6 type nd-redirect")
    ]


def _new_from(options: RulesetOptions) -> list[str]:
    """A device whose group and name do not match cannot open a connection. Others could pass for
    ours, or ours for others."""
    mismatch = "the name of the device does not match its group"
    return [
        drop(f"iifname {PODS} iifgroup != {naming.POD_GROUP}", mismatch),
        drop(f"iifname {TUNNELS} iifgroup != {naming.TUNNEL_GROUP}", mismatch),
        # A pod may have put this device on the node. In the group of pods it has no binding.
        drop(f"iifgroup {naming.TUNNEL_GROUP} iifname != {TUNNELS}", mismatch),
        *when(not options.is_plain_host, trials.OF_PROBE_PODS),
        Anchor.NEW_FROM_LAST,
    ]


def _new_out() -> list[str]:
    """Pods cannot reach the mesh and tunnel ports of other peers (after DNAT). Masqueraded,
    such packets would come from a peer."""
    return [
        Anchor.NEW_OUT_FIRST,
        tcp_flags.FIRST_OUT,
        # Most connections end the chain here: the rules below close no other port of TCP.
        f"tcp dport != {_span(closed_ports.MESH_PORTS[closed_ports.TCP])} accept",
        *short_ttl.raised(),
        *(f"{_TO_DHCP_CLIENT} {HEADER[f]} daddr @peers{f} jump configuring" for f in Family),
        # Masqueraded, packets of any container would come from this node. The tunnel's own packets
        # come here, too, if another table sets a tracking zone.
        *(
            drop(
                f"{HEADER[f]} daddr @peers{f} {HEADER[f]} saddr != @peers{f} "
                f"fib saddr type != local udp dport {_span(closed_ports.VXLAN_PORTS)}",
                "only nodes may send to the tunnel of a peer",
            )
            for f in Family
        ),
        # Packets from a tunnel are matched by source, since the tunnel's own packets have its
        # device, too.
        *(
            f"{origin} {HEADER[f]} daddr @peers{f} goto mesh_ports"
            for f in Family
            for origin in (f"iifname {PODS}", f"{HEADER[f]} saddr @remote{f}")
        ),
    ]


def _drops(ports: Ports) -> list[str]:
    names = {closed_ports.UDP: "udp", closed_ports.TCP: "tcp"}
    purpose = "pods must not reach the ports that nodes use for the mesh"
    return [
        drop(f"{names[each]} dport {_span(numbers)}", purpose) for each, numbers in ports.items()
    ]


def _span(ports: range) -> str:
    return f"{ports[0]}-{ports[-1]}" if len(ports) > 1 else str(ports[0])
