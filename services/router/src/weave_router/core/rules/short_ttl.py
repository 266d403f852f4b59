"""Rules that let pods reach the ports of the mesh on outside hosts, but on no node.

After the masquerade, a pod's packet looks like one of its node. No node knows all addresses of a
peer, and the content proves nothing, because one packet can have several datagrams (UDP GSO). So
these packets leave with a short TTL, and nodes refuse such packets at these ports. Those of a node
begin with 64, and no way across the Internet has more than about 30 hops.
"""

from __future__ import annotations

from collections.abc import Iterator

from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.rules.chain import Chain, PortChange, drop
from weave_router.core.rules.closed_ports import MESH_PORT, VXLAN_PORTS
from weave_router.core.rules.expressions import HEADER
from weave_router.core.rules.spare_port import IS_VXLAN

# services/router/bpf/outer.h has the same number.
_SHORT = 30
_TTL = {Family.IPV4: "ip ttl", Family.IPV6: "ip6 hoplimit"}
IS_LONG = {f: f"{_TTL[f]} > {_SHORT}" for f in Family}
SHORTEN = "goto short_ttl"
_PORTS = f"udp dport {VXLAN_PORTS[0]}-{VXLAN_PORTS[-1]}", f"tcp dport {MESH_PORT}"
_OF_POD = "pods must not reach the ports that nodes use for the mesh"
# The stem of the sets with the destinations of such packets: all or none.
DESTINATIONS = "short_ttl"


def chains() -> list[Chain]:
    """The chain that `SHORTEN` leads to. It lets only answers pass while a peer would take a short
    TTL, or if the kernel lets no rule change a packet."""
    to = {f: f"{HEADER[f]} daddr @{DESTINATIONS}{f}" for f in Family}
    shorten = [f"{to[f]} {IS_LONG[f]} {_TTL[f]} set {_SHORT}" for f in Family]
    passing = [f"{to[f]} {_TTL[f]} <= {_SHORT} return" for f in Family]
    rules = [
        *map(PortChange, (*shorten, *passing)),
        drop("ct direction original", _OF_POD),
        drop(f"{_PORTS[0]} {IS_VXLAN}", _OF_POD),
    ]
    return [Chain("short_ttl", rules)]


def forwarded() -> Iterator[str]:
    """The rules for packets on their way out, before the masquerade."""
    for f, ip in HEADER.items():
        for origin in (f"iifgroup {naming.POD_GROUP}", f"{ip} saddr @universe{f}"):
            yield from (f"{port} {origin} {ip} daddr != @universe{f} {SHORTEN}" for port in _PORTS)


def balanced() -> Iterator[str]:
    """The same for the output hook, from which IPVS sends the packets of pods."""
    return (f"{match} {SHORTEN}" for _, match in _of_pods())


def raised() -> Iterator[str]:
    """For `new_out`. A rule of the host may have set another TTL since."""
    return (drop(f"{IS_LONG[f]} {match}", _OF_POD) for f, match in _of_pods())


def _of_pods() -> Iterator[tuple[Family, str]]:
    """The address of a node may be inside the universe."""
    for f, ip in HEADER.items():
        leaves = f"{ip} saddr @universe{f} {ip} daddr != @universe{f}"
        of_pod = f"{ip} saddr != @peers{f} fib saddr type != local"
        yield from ((f, f"{port} {leaves} {of_pod}") for port in _PORTS)


def inward() -> list[str]:
    """For `mesh_in`. The rules for the tunnel port test `IS_LONG` themselves."""
    to_port = f"meta l4proto {{ 6, 17 }} th dport {MESH_PORT}"
    return [drop(f"{to_port} {_TTL[f]} <= {_SHORT}", _OF_POD) for f in Family]
