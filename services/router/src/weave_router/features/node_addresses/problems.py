"""Puts the addresses that stay out of reach into words."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from types import MappingProxyType

from weave_model.peer import PeerName
from weave_model.prefix import format_address
from weave_router.features.node_addresses.core.reach import Answer, Obstacle
from weave_router.node.problems import FeatureKind, Problem

KIND = FeatureKind("node-unreachable")
REMEDIES = MappingProxyType({KIND: "Give each site LAN addresses that no other site uses"})
_OF_ROUTE = (
    "If two sites use these addresses, give the LAN of one of them others. Otherwise let that "
    "route reach the peer, or remove it"
)
_OF_PUBLIC = "Open TCP 6783 and 10250 at that address, or give the Node a private InternalIP"
# More than these have one cause.
_MAX_NAMED = 8


def describe(found: Iterable[Obstacle], title: Callable[[PeerName], str]) -> Iterator[Problem]:
    """Yields a problem for each of the first obstacles."""
    for peer, address, answer, route in islice(found, _MAX_NAMED):
        bare = format_address(address.family, address.address)
        text = f"this node cannot reach {title(peer)} at its InternalIP {bare}: "
        if route:
            where = f" on {route.link}" if route.link else ""
            text += f"the address is in this node's own network {route.destination}{where}"
            yield Problem(KIND, text, remedy=_OF_ROUTE)
        elif answer is Answer.REFUSAL:
            yield Problem(KIND, f"{text}NAT hides the peer, and another host answers there")
        else:
            text += "nothing answers there, and the tunnel takes no public IPv4 address"
            yield Problem(KIND, text, remedy=_OF_PUBLIC)


def lacking(options: Iterable[str]) -> list[Problem]:
    """Returns a problem for each option that the kernel lacks."""
    text = "connections between nodes cannot take the tunnel, because the kernel lacks"
    return [Problem(KIND, f"{text} {each}", remedy="Use a kernel with it") for each in options]
