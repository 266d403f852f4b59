"""Expressions of nft that several chains of the table `inet weave` use."""

from __future__ import annotations

from weave_model.prefix import Family
from weave_router.core import naming

HEADER = {Family.IPV4: "ip", Family.IPV6: "ip6"}
PODS = f'"{naming.POD_LINK_PREFIX}*"'
PROBE_PODS = "{ " + ", ".join(f'"{name}"' for name in naming.PROBE_LINKS) + " }"
TUNNELS = "{ " + ", ".join(f'"{name}"' for name in naming.VXLAN.values()) + " }"
TO_GROUP = {Family.IPV4: "ip daddr >= 224.0.0.0", Family.IPV6: "ip6 daddr ff00::/8"}
# ipam can give a pod an address before the sets have its block as local. Packets to that pod must
# be tracked. Otherwise its answer opens the connection, and no ingress policy can end it later.
TO_EARLY_POD = {f: f"{HEADER[f]} daddr @remote{f} fib daddr oifname {PODS}" for f in Family}
# For packets to pods, the first comparison decides.
TO_OUTSIDE = f"oifgroup != {naming.POD_GROUP} oifgroup != {naming.TUNNEL_GROUP}"

# IANA protocol numbers: nft looks names up in /etc/protocols, and an image may not have that file.
ICMP, ICMPV6 = 1, 58
# Only between tunnel ends: link-local packets are never forwarded (RFC 4291 section 2.5.6).
PROBES = "ip6 saddr fe80::/10 ip6 daddr fe80::/10 icmpv6 type { echo-request, echo-reply }"
ECHO = "icmp type { echo-request, echo-reply }"
# Whether the packet is whole. IPv6 has a header for fragments, which may follow other headers. A
# packet that begins with TCP, UDP or ICMPv6 has none.
WHOLE = {
    Family.IPV4: "ip frag-off & 0x3fff == 0",
    Family.IPV6: f"ip6 nexthdr {{ 6, 17, {ICMPV6} }}",
}


def over(rate: int, burst: int) -> str:
    """Matches the packets beyond this many per second."""
    return f"limit rate over {rate}/second burst {burst} packets"


def hook(kind: str, where: str, priority: int) -> str:
    """The declaration of a chain at a hook."""
    return f"type {kind} hook {where} priority {priority}; policy accept;"
