"""The router's own devices, and where the tunnels to other nodes end.

The kernel finds a tunnel end by its MAC address. One forwarding entry per peer gives its underlay
address, and permanent neighbour entries give the MAC address of each gateway. Nothing is learned
from packets.

Each VXLAN device also has a link-local address made of the peer's name. Packets between two of
these go through the tunnel whatever the routes say, no node forwards them, and no pod can send one.
So probes use them.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core import naming
from weave_router.core.encryption import Mode
from weave_router.core.mtu import MIN_IPV6_MTU, TUNNEL_OVERHEAD
from weave_router.core.planner.inputs import Inputs, Options, Peer
from weave_router.core.planner.memo import Memo
from weave_router.core.planner.peer_path import End, PeerPath
from weave_router.core.rules.closed_ports import SPARE_PORT, TUNNEL_PORT
from weave_router.core.state import Address, FdbEntry, KernelState, Link, LinkKind, Neighbour, Vxlan

VNI = 6784
# RFC 4291 section 2.5.6.
_LINK_LOCAL_LENGTH = 64


def tunnel_to(options: Options, peer: Peer) -> tuple[str, Prefix] | None:
    """The VXLAN device for a peer, and the address of its tunnel end: the first one whose family
    this node has, too. A node that may encrypt prefers the family of a range."""
    return next(_ends(options, peer), None)


def devices(options: Options) -> list[Link]:
    """The bridge, a VXLAN device per underlay family, and the WireGuard devices below them."""
    made = [Link(naming.BRIDGE, LinkKind.BRIDGE, naming.GATEWAY_MAC, options.mtu)]
    for family in Family:
        if all(address.family is not family for address in options.underlay):
            continue
        vxlan = Vxlan(VNI, TUNNEL_PORT, family, source(options, family))
        made.append(
            Link(
                naming.VXLAN[family],
                LinkKind.VXLAN,
                naming.tunnel_mac(options.name),
                min(options.mtu, options.tunnel_mtus.get(family, options.mtu)),
                alias=naming.tunnel_alias(options.name),
                vxlan=vxlan,
                group=naming.TUNNEL_GROUP,
                arp=False,
            )
        )
    vxlans = made[1:]
    return made + [_wireguard(name, vxlans) for name in options.wireguards if vxlans]


def source(options: Options, family: Family) -> Prefix | None:
    """The source address of packets to peers. None: the route decides.

    Peers accept packets only from addresses that they know.
    """
    if family is Family.IPV4 and options.routes_choose_source:
        return None
    return next((a for a in options.underlay if a.family is family), None)


def _wireguard(name: str, vxlans: Iterable[Link]) -> Link:
    """It takes the largest packets of the VXLAN devices."""
    mtu = max(v.mtu + TUNNEL_OVERHEAD[v.vxlan.family] for v in vxlans if v.vxlan is not None)
    return Link(name, LinkKind.WIREGUARD, b"", mtu, arp=False)


def addresses(inputs: Inputs, made: Iterable[Link], found: KernelState) -> frozenset[Address]:
    """The addresses of the devices. Those of the overlay stay as found until they are known."""
    names = {device.name for device in made}
    wanted = {Address(name, naming.GATEWAY_IPV4, link_scope=True) for name in names}
    wanted |= {
        Address(
            device.name,
            naming.tunnel_link_local(inputs.options.name),
            _LINK_LOCAL_LENGTH,
            link_scope=True,
        )
        for device in made
        if has_link_local(inputs.options, device)
    }
    if inputs.overlay is None:
        places = {address.key for address in wanted}
        kept = {a for a in found.addresses if a.link in names and a.key not in places}
        return frozenset(wanted | kept)
    wanted |= {Address(name, prefix) for name in names for prefix in inputs.overlay}
    return frozenset(wanted)


def has_link_local(options: Options, device: Link) -> bool:
    """Whether the device can have an IPv6 address for probes."""
    return options.has_ipv6 and device.kind is LinkKind.VXLAN and device.mtu >= MIN_IPV6_MTU


def entries(
    options: Options, paths: Mapping[PeerName, PeerPath], made: Iterable[Link], memo: Memo
) -> tuple[frozenset[Neighbour], frozenset[FdbEntry]]:
    """The entries that lead to the peers' ends, on every device that a peer may choose.

    Probes reach every peer. Packets of pods reach only the owner of an address.
    """
    has_ipv6 = {device.name: has_link_local(options, device) for device in made}
    return memo.union(_neighbours, [paths], has_ipv6), memo.union(_fdb, [paths], set(has_ipv6))


def _neighbours(
    name: PeerName, path: PeerPath, has_ipv6: Mapping[str, bool]
) -> Iterator[Neighbour]:
    mac = naming.tunnel_mac(name)
    for end in path.ends:
        if end.device not in has_ipv6:
            continue
        if has_ipv6[end.device]:
            yield Neighbour(end.device, naming.tunnel_link_local(name), mac)
        if end.address.family is Family.IPV4 and end.is_owned:
            yield Neighbour(end.device, end.address, mac)
    if path.probe and path.probe[1].family is Family.IPV4:
        yield Neighbour(*path.probe, mac)


def _fdb(name: PeerName, path: PeerPath, links: Container[str]) -> Iterator[FdbEntry]:
    port = SPARE_PORT if path.on_fallback_port else 0
    for end in path.ends:
        if end.device in links and (vtep := path.vtep(end)):
            yield FdbEntry(end.device, naming.tunnel_mac(name), vtep, port=port)


def on_spare_port(fdb: Iterable[FdbEntry], peers: Iterable[Peer]) -> list[PeerName]:
    """The peers whose forwarding entry has the spare port."""
    macs = {entry.mac for entry in fdb if entry.port == SPARE_PORT}
    return [peer.name for peer in peers if naming.tunnel_mac(peer.name) in macs]


def ends(options: Options, peer: Peer, owners: Mapping[Prefix, PeerName]) -> tuple[End, ...]:
    """The tunnels to a peer. `owners`: of the addresses that several peers claim."""
    found = _ends(options, peer)
    return tuple(End(link, a, owners.get(a, peer.name) == peer.name) for link, a in found)


def preferred(options: Options, underlay: tuple[Prefix, ...]) -> list[Prefix]:
    """The addresses of a node, with the best end of a tunnel first."""
    if options.encryption is Mode.OFF:
        return list(underlay)
    # Inside WireGuard a tunnel ends at an overlay address of its own family.
    ranges = {universe.family for universe in options.universes}
    return sorted(underlay, key=lambda address: address.family not in ranges)


def _ends(options: Options, peer: Peer) -> Iterator[tuple[str, Prefix]]:
    families = {address.family for address in options.underlay}
    for address in preferred(options, peer.underlay):
        # The tunnel would lead into itself.
        if any(universe.contains(address) for universe in options.universes):
            continue
        # This machine itself under an earlier name. The kernel accepts no gateway that is its own.
        if address in options.underlay:
            return
        if address.family in families:
            families.discard(address.family)
            yield naming.VXLAN[address.family], address
