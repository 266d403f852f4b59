"""Where each kind of probe goes, and the verdict of all kinds on a tunnel."""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core.mtu import MIN_IPV4_MTU, MIN_IPV6_MTU
from weave_router.core.paths.facts import Facts
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Target, Verdict
from weave_router.core.planner import tunnels
from weave_router.core.planner.inputs import Options, Peer
from weave_router.core.planner.probe_ends import Ends
from weave_router.core.planner.routes import blocks_by_owner

# The answer to a pod's probe is an ICMP error. A kernel sends each host one in two seconds. After a
# probe that came too early it waits longer.
POD_INTERVAL_S = 2.5
# Likewise for the error about a closed port, with less patience: the tunnel is the alternative.
PROTOCOL_INTERVAL_S = 1.25
# More than a peer's own address and the two of the router's pods.
_TRIED = 4


class ProbeKind(enum.Enum):
    """Each kind has its own socket."""

    TUNNEL = "tunnel"
    # For tunnels with an end that has no IPv6.
    IPV4_TUNNEL = "IPv4 tunnel"
    DIRECT = "direct"
    # A firewall may pass the pings of pods, and nothing else.
    DIRECT_UDP = "direct UDP"
    DIRECT_TCP = "direct TCP"
    # A firewall may refuse ICMP between the VTEPs, and let packets of pods pass.
    POD = "pod"


OF_TUNNELS = ProbeKind.TUNNEL, ProbeKind.IPV4_TUNNEL
OF_PROTOCOLS = ProbeKind.DIRECT_UDP, ProbeKind.DIRECT_TCP
Targets = dict[ProbeKind, dict[PeerName, Target]]


def targets(facts: Facts, options: Options, peers: Iterable[Peer], ends: Ends) -> Targets:
    """The targets of the tunnels with these ends, and of the direct paths to these peers.

    A direct probe goes to the peer's overlay address as if that were on our link. Its source is our
    overlay address: a network that checks sources may drop these packets and let others pass.
    """
    has_ipv6 = any(universe.family is Family.IPV6 for universe in options.universes)
    floor = MIN_IPV6_MTU if has_ipv6 else MIN_IPV4_MTU
    mtus = {device.name: device.mtu for device in tunnels.devices(options)}
    source = _first_ipv4(facts.overlay)
    found: Targets = {ProbeKind.TUNNEL: {}, ProbeKind.IPV4_TUNNEL: {}, ProbeKind.DIRECT: {}}
    for name, (link, address) in ends.items():
        theirs = facts.endpoints[name].mtu if name in facts.endpoints else 0
        # A peer's MTU below the smallest one of the overlay is ignored.
        ceiling = max(floor, min(mtus[link], theirs or mtus[link]))
        target = Target(link, address, floor, ceiling, width=mtus[link])
        if address.family is Family.IPV6:
            found[ProbeKind.TUNNEL][name] = target
        elif source is not None:
            found[ProbeKind.IPV4_TUNNEL][name] = replace(target, source=source)
    for peer in peers:
        link = facts.direct_link(peer)
        if link and source and (overlay := _first_ipv4(facts.endpoints[peer.name].overlay)):
            ceiling = min(options.mtu, facts.endpoints[peer.name].mtu or options.mtu)
            target = Target(link, overlay, MIN_IPV4_MTU, ceiling, source, width=options.mtu)
            found[ProbeKind.DIRECT][peer.name] = target
    return found | dict.fromkeys(OF_PROTOCOLS, found[ProbeKind.DIRECT])


def pod_targets(
    facts: Facts, options: Options, doubted: Mapping[PeerName, Target]
) -> dict[PeerName, Target]:
    """The targets of a pod's probes, for the tunnels that lose their own probes."""
    found = {}
    blocks = blocks_by_owner(facts.rings or {}) if doubted else {}
    own = {address.family for address in facts.overlay}
    edges = [edge for u in options.universes for edge in (u.address, u.address + u.size - 1)]
    for peer, target in doubted.items():
        for address in facts.endpoints[peer].overlay if peer in facts.endpoints else ():
            beyond = _first(blocks.get(peer, ()), address.family, {address.address, *edges})
            if address.family in own and beyond is not None:
                found[peer] = replace(target, link="", address=address, source=None, beyond=beyond)
                break
    return found


def joined(tunnel: Verdict, pod: Verdict | None, before: Verdict | None) -> Verdict:
    """The verdict of the tunnel's own probes, corrected by those of a pod."""
    if tunnel.state is State.UP or pod is None or pod.state is State.DOWN:
        return tunnel
    if pod.state is State.UP:
        return replace(pod, is_by_pod=True)
    # The previous verdict stays until the first probe of the pod is lost.
    return tunnel if before is None or pod.is_in_doubt else before


def of_direct(ping: Verdict, protocols: Iterable[Verdict]) -> Verdict:
    """The verdict on a direct path. It is up only if each protocol passes."""
    states = {ping.state, *(each.state for each in protocols)}
    return replace(
        ping, state=next(s for s in (State.DOWN, State.UNKNOWN, State.UP) if s in states)
    )


def _first_ipv4(addresses: Iterable[Prefix]) -> Prefix | None:
    return next((a for a in addresses if a.family is Family.IPV4), None)


def _first(blocks: Iterable[Prefix], family: Family, avoided: Collection[int]) -> Prefix | None:
    for block in blocks:
        for address in range(block.address, block.address + min(block.size, _TRIED)):
            if block.family is family and address not in avoided:
                return Prefix.host(family, address)
    return None
