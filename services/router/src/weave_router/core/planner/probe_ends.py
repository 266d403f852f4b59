"""Chooses where probes of a tunnel go: to the peer's link-local IPv6 address, else to its overlay
address.

A node has no IPv6 on its tunnels if its kernel was started without it, or if they are too narrow.
Then both sides probe with IPv4. These probes need their own neighbour entry, since the route to an
overlay address may lead through a relay.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core import naming
from weave_router.core.mtu import MIN_IPV4_MTU, MIN_IPV6_MTU
from weave_router.core.planner import tunnels
from weave_router.core.planner.inputs import Endpoint, Options, Peer

# Device and address of each peer.
Ends = Mapping[PeerName, tuple[str, Prefix]]


def probe_ends(
    options: Options, peers: Iterable[Peer], endpoints: Mapping[PeerName, Endpoint]
) -> dict[PeerName, tuple[str, Prefix]]:
    """Device and address for each tunnel that can be probed."""
    has_link_local = {
        device.name: tunnels.has_link_local(options, device) for device in tunnels.devices(options)
    }
    ends: dict[PeerName, tuple[str, Prefix]] = {}
    taken: set[Prefix] = set()
    for peer in peers:
        link, _ = tunnels.tunnel_to(options, peer) or ("", None)
        endpoint = endpoints.get(peer.name)
        if link not in has_link_local:
            continue
        if has_link_local[link] and (endpoint is None or _has_link_local(options, endpoint)):
            ends[peer.name] = link, naming.tunnel_link_local(peer.name)
            continue
        address = _overlay(endpoint, options.universes)
        if address is not None and address not in taken:
            taken.add(address)
            ends[peer.name] = link, address
    return ends


def _has_link_local(options: Options, endpoint: Endpoint) -> bool:
    # With an IPv6 range a tunnel cannot be so narrow, so this value of a peer is ignored.
    has_range = any(universe.family is Family.IPV6 for universe in options.universes)
    is_narrow = MIN_IPV4_MTU <= endpoint.mtu < MIN_IPV6_MTU
    return endpoint.has_ipv6 and (has_range or not is_narrow)


def _overlay(endpoint: Endpoint | None, universes: Iterable[Prefix]) -> Prefix | None:
    """A peer's IPv4 address in the overlay.

    Addresses outside the overlay are ignored, because they would take packets of other hosts.
    """
    ranges = [universe for universe in universes if universe.family is Family.IPV4]
    named = endpoint.overlay if endpoint is not None else ()
    return next((a for a in named if any(each.contains(a) for each in ranges)), None)
