"""Rules for networks that route the pod range, so that they and the pods keep their addresses.

Such a network may hand a packet to any node, and the pod's node answers directly. The first node
sees only one direction. So it does not track the packet, and what is not tracked is not translated.

The addresses of peers are no exception, because other rules trust packets with such a source.
Neither are packets to their *aliases*: further addresses in these networks, such as virtual IPs. A
node takes the address of a pod only from a tunnel, so each one tells the others its aliases.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from weave_model.prefix import Family, Prefix, coalesce
from weave_router.core import naming
from weave_router.core.rules.chain import Chain
from weave_router.core.rules.closed_ports import TUNNEL_PORT
from weave_router.core.rules.expressions import HEADER, PODS, TO_EARLY_POD
from weave_router.core.underlay import DeviceAddress

SETS = {f"aliases{f}": f"type ipv{f}_addr" for f in Family}
MAX_ALIASES = 64
# kube-proxy puts the addresses of all Services there, on each node.
_IPVS_DEVICE = "kube-ipvs0"


def aliases(
    networks: Collection[Prefix], held: Iterable[DeviceAddress], underlay: Collection[Prefix]
) -> tuple[Prefix, ...]:
    """Those of a node with these addresses."""
    found = {
        each.address
        for each in held
        if each.link != _IPVS_DEVICE and not naming.is_own_device(each.link)
        if not naming.is_link_local(each.address)
        if any(network.contains(each.address) for network in networks)
    }
    return tuple(sorted(found.difference(underlay))[:MAX_ALIASES])


def exceptions(networks: Collection[Prefix]) -> list[str]:
    """The rules before those that masquerade."""
    leaving, coming = _matches(networks, "daddr"), _matches(networks, "saddr")
    return [
        *(f"{match} {HEADER[f]} daddr != @aliases{f} return" for f, match in leaving.items()),
        *(f"oifname {PODS} {match} return" for match in coming.values()),
    ]


def entering(networks: Collection[Prefix]) -> Iterator[str]:
    """For `guard`: packets from these networks go on to pods of other nodes."""
    for f, match in _matches(networks, "saddr").items():
        yield f"{match} {HEADER[f]} daddr @remote{f} goto routed"


def arriving(networks: Collection[Prefix]) -> Iterator[str]:
    """For `from_tunnel`: packets from these networks that another node has handed on."""
    for f, match in _matches(networks, "saddr").items():
        yield f"{match} {HEADER[f]} daddr @local{f} goto fragments"
        yield f"{match} {HEADER[f]} daddr @remote{f} goto transit"


def chains(networks: Collection[Prefix]) -> Iterator[Chain]:
    """The chain that `entering` leads to."""
    if networks:
        # The rules against forged tunnel packets need tracking.
        tracked = f"udp dport {TUNNEL_PORT}", *TO_EARLY_POD.values()
        yield Chain("routed", [*(f"{match} accept" for match in tracked), "notrack"])


def _matches(networks: Collection[Prefix], end: str) -> dict[Family, str]:
    found = {}
    for f in Family:
        if listed := ", ".join(map(str, coalesce(n for n in networks if n.family is f))):
            field = f"{HEADER[f]} {end}"
            found[f] = f"{field} != @universe{f} {field} {{ {listed} }} {field} != @peers{f}"
    return found
