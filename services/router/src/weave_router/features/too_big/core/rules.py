"""The part of `inet weave` for "fragmentation needed" and "packet too big".

The kernel believes such an error for ten minutes, and then refuses larger packets to that host,
also those of VXLAN and so the probes. Errors about WireGuard pass: its packets are then fragmented.
"""

from __future__ import annotations

from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain, drop, when
from weave_router.core.rules.closed_ports import ALL_PORTS, VXLAN_PORTS
from weave_router.core.rules.expressions import HEADER, ICMP, ICMPV6
from weave_router.core.rules.options import Addition, RulesetOptions

LOG_GROUP = 89
# The router reads no more than this. The burst is for an uplink that narrows for many peers.
LIMIT = "limit rate 100/second burst 200 packets"
_IS_ICMP = f"meta l4proto {{ {ICMP}, {ICMPV6} }}"
_TOO_BIG = {
    Family.IPV4: "icmp type destination-unreachable icmp code frag-needed",
    Family.IPV6: "icmpv6 type packet-too-big",
}
# Bits from the ICMP header to the protocol and to the ports of the quoted packet.
_QUOTE = {Family.IPV4: (136, 224), Family.IPV6: (112, 384)}
_OF_POD = "a pod must not lower the MTU between nodes"


def addition(options: RulesetOptions) -> Addition:
    """All rules."""
    return _addition(options, has_log=True)


def without_log(options: RulesetOptions) -> Addition:
    """The rules for a node whose router cannot read NFLOG."""
    return _addition(options, has_log=False)


def _addition(options: RulesetOptions, *, has_log: bool) -> Addition:
    rules = {
        Anchor.GUARD_IN_AFTER_TUNNELS: [f"{_IS_ICMP} jump icmp_in"],
        Anchor.LEAVING_FIRST: [f"{_IS_ICMP} jump icmp_leaving"],
    }
    about_tunnel = [
        *when(has_log, f"{LIMIT} log group {LOG_GROUP}"),
        drop("", "only probes lower the MTU of a tunnel"),
    ]
    # Masqueraded, the error would come from this node.
    leaving = [drop(f"{_TOO_BIG[f]} {HEADER[f]} daddr @peers{f}", _OF_POD) for f in Family]
    chains = [
        Chain("too_big_of_pod", _of_pod()),
        Chain("too_big_for_tunnel", about_tunnel),
        Chain("too_big", _too_big(options)),
        Chain("icmp_in", [f"{_TOO_BIG[f]} goto too_big" for f in Family]),
        Chain("icmp_leaving", leaving),
    ]
    return Addition("too big", rules, chains)


def _too_big(options: RulesetOptions) -> list[str]:
    encryption = options.encryption
    origins = [
        f"iifgroup {{ {naming.POD_GROUP}, {naming.TUNNEL_GROUP} }}",
        f'iifname "{naming.GROUPS_DEVICE}"',
        "ip saddr @direct4",
        *when(encryption.devices, f"iifname {encryption.names}"),
    ]
    return [
        *(f"{origin} goto too_big_of_pod" for origin in origins),
        # A router may quote no more than the ports. WireGuard can have the fallback port, too.
        *(
            f"meta nfproto ipv{family} @th,{protocol},8 17 "
            f"@th,{ports},16 != {ALL_PORTS[0]}-{ALL_PORTS[-1]} "
            f"@th,{ports + 16},16 {VXLAN_PORTS[0]}-{VXLAN_PORTS[-1]} goto too_big_for_tunnel"
            for family, (protocol, ports) in _QUOTE.items()
        ),
    ]


def _of_pod() -> list[str]:
    """The error must belong to a connection that has no peer at either end."""
    return [
        drop("ct state invalid,untracked", _OF_POD),
        *(
            drop(f"ct {direction} {HEADER[f]} saddr @peers{f}", _OF_POD)
            for f in Family
            for direction in ("original", "reply")
        ),
    ]
