"""How packets between nodes enter WireGuard (docs/adr/0020).

A VXLAN device sends to the tunnel end that a forwarding entry names. The underlay address of a peer
gets unencrypted packets. Its overlay address has a route into WireGuard.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import RingView
from weave_router.core import naming
from weave_router.core.encryption import Stage
from weave_router.core.planner.inputs import Endpoint, Inputs, Path, PathKind, Peer
from weave_router.core.planner.routes import Hops, blocks_by_owner
from weave_router.core.planner.underlay_search import Place, TcpPath
from weave_router.core.shared_keys import NO_SECRET, MeshSecret
from weave_router.core.state import FdbEntry, KernelState, Route

# The overlay addresses of each peer.
Ends = Mapping[PeerName, tuple[Prefix, ...]]


@dataclass(frozen=True, slots=True)
class Tunnel:
    """A peer as the WireGuard device knows it. The device accepts packets from its addresses only,
    and sends packets to these addresses to it.

    The blocks are among them, since pods may send to the overlay address of the other node.
    """

    key: bytes
    underlay: tuple[Prefix, ...]
    blocks: tuple[Prefix, ...]
    # The other end opens the session. If both ends do at the same moment, each ignores the answer
    # of the other one, and the next attempt comes after five seconds.
    waits: bool = False
    # The peer answers no probe, although there is a session.
    is_silent: bool = False
    # Takes the packets if no UDP port of the peer answers.
    tcp: TcpPath | None = None
    # The pre-shared key comes from it. None: the nodes have no common secret. Then the device keeps
    # the key that it has for the peer, and does not get the peer if it is new.
    secret: MeshSecret | None = NO_SECRET
    # A trial has found this place blocked, and the spare port at its address open.
    blocked: Place | None = None


@dataclass(frozen=True, slots=True)
class Found:
    """The device: its public key, and the keys of the peers that have a session with it."""

    key: bytes
    answered: frozenset[bytes]
    # A process does the work of the kernel (services/sleeve).
    is_process: bool = False
    # Peers whose packets take TCP, and those that no UDP port answers for.
    by_tcp: frozenset[bytes] = frozenset()
    unreached: frozenset[bytes] = frozenset()
    # The addresses that the packets of peers with a session come from, as far as they are known.
    sources: Mapping[bytes, Prefix] = field(default_factory=dict)
    # Where the device sends the packets of each peer.
    places: Mapping[bytes, Place] = field(default_factory=dict)
    # Peers whose packets the process cannot put into VXLAN yet.
    without_headers: frozenset[bytes] = frozenset()


def overlay_ends(
    endpoints: Mapping[PeerName, Endpoint], rings: Mapping[Family, RingView]
) -> dict[PeerName, tuple[Prefix, ...]]:
    """The overlay addresses of the peers that have a key. An address counts only if the ring gives
    it to the peer."""
    return {
        name: tuple(
            address
            for address in endpoint.overlay
            if address.family in rings and rings[address.family].owner_of(address) == name
        )
        for name, endpoint in endpoints.items()
        if endpoint.offer.key
    }


def tunnels(
    name: PeerName,
    peers: Iterable[Peer],
    owners: Mapping[Prefix, PeerName],
    endpoints: Mapping[PeerName, Endpoint],
    blocks: Mapping[PeerName, Sequence[Prefix]],
    round_: int = 0,
) -> dict[PeerName, Tunnel]:
    """What the device of this round has to know of other peers: of all that have a key for it.

    `name`: this node. `owners`: the one peer that an underlay address leads to.
    """
    made = {}
    for peer in peers:
        key = endpoints[peer.name].offer.key_of(round_) if peer.name in endpoints else b""
        underlay = tuple(a for a in peer.underlay if owners.get(a) == peer.name)
        if key and underlay:
            made[peer.name] = Tunnel(
                key, underlay, tuple(blocks.get(peer.name, ())), waits=name > peer.name
            )
    return made


def by_key(tunnels: Iterable[Tunnel]) -> dict[bytes, Tunnel]:
    """One tunnel for each key.

    Any peer can publish the key of another one. Then both are one peer for the device. Only the
    true owner can read the packets, and it stays reachable.
    """
    found: dict[bytes, Tunnel] = {}
    for tunnel in tunnels:
        other = found.get(tunnel.key)
        found[tunnel.key] = _joined(other, tunnel) if other is not None else tunnel
    return found


def _joined(one: Tunnel, other: Tunnel) -> Tunnel:
    return Tunnel(
        one.key,
        one.underlay + other.underlay,
        one.blocks + other.blocks,
        waits=one.waits and other.waits,
        is_silent=one.is_silent and other.is_silent,
        tcp=one.tcp or other.tcp,
        blocked=one.blocked or other.blocked,
        # A peer cannot cut off the true owner by naming no secret, or an unknown one.
        secret=max(one.secret, other.secret, key=_rank),
    )


def _rank(secret: MeshSecret | None) -> tuple[bool, str]:
    return secret is not None, secret.id if secret is not None else ""


def routes(inputs: Inputs, entries: Iterable[FdbEntry]) -> Iterator[Route]:
    """Routes into WireGuard. They are more specific than those of the blocks.

    An IPv6 route takes much memory. So an IPv6 address gets none if the peer's forwarding entries
    name only its IPv4 address. Packets to it take the route of its block, as those to pods do.
    """
    ends = {entry.remote for entry in entries}
    for peer, addresses in inputs.encrypted.items():
        for address in addresses:
            if address.family is Family.IPV4 or address in ends or ends.isdisjoint(addresses):
                yield Route(address, link=_device(inputs, peer), source=_source(inputs, address))


def block_routes(inputs: Inputs, hops: Hops) -> Iterator[Route]:
    """Routes of blocks into a device whose process adds the headers of VXLAN, for IPv4 tunnels.

    A TUN device takes packets in VXLAN one by one, and that takes several times as long.
    But the process learns the headers from a packet of the kernel. Without them, the peer would
    drop relayed packets and those from outside the pod range.
    """
    options = inputs.options
    if not options.encrypts_by_process:
        return
    largest = min(options.mtu, options.tunnel_mtus.get(Family.IPV4, options.mtu))
    blocks = blocks_by_owner(inputs.rings or {})
    for peer, addresses in inputs.encrypted.items():
        path = inputs.paths.get(peer, Path())
        is_ipv4 = peer in hops and hops[peer][1].family is Family.IPV4
        if not is_ipv4 or path.kind is not PathKind.VXLAN or peer in inputs.without_headers:
            continue
        if any(address.family is Family.IPV4 for address in addresses):
            for block in blocks.get(peer, ()):
                link, source = _device(inputs, peer), _source(inputs, block)
                yield Route(block, link=link, source=source, mtu=path.mtu or largest)


def _device(inputs: Inputs, peer: PeerName) -> str:
    return inputs.options.wireguards[-1 if peer in inputs.moved else 0]


def _source(inputs: Inputs, destination: Prefix) -> Prefix | None:
    return next((a for a in inputs.overlay or () if a.family is destination.family), None)


def led_inside(entries: Iterable[FdbEntry], encrypted: Ends) -> Iterator[FdbEntry]:
    """The forwarding entries, with the overlay address as the tunnel end of peers that get only
    encrypted packets. Such a peer has no entry if it has no overlay address of that family."""
    ends = {naming.tunnel_mac(name): addresses for name, addresses in encrypted.items()}
    for entry in entries:
        if entry.mac not in ends:
            yield entry
            continue
        for address in ends[entry.mac]:
            if address.family is entry.remote.family:
                yield replace(entry, remote=address)


def found_stages(found: KernelState, universes: Iterable[Prefix]) -> dict[bytes, Stage]:
    """The peers, by their hardware address, that get no unencrypted packets now."""
    known = {each.mac for each in found.neighbours if each.link in naming.VXLAN.values()}
    held = dict.fromkeys(known - {entry.mac for entry in found.fdb}, Stage.HOLD)
    return held | dict.fromkeys(encrypted_macs(found.fdb, universes), Stage.SEND)


def encrypted_macs(entries: Iterable[FdbEntry], universes: Iterable[Prefix]) -> frozenset[bytes]:
    """The peers, by their hardware address, that get only encrypted packets now."""
    ranges = tuple(universes)
    return frozenset(e.mac for e in entries if any(r.contains(e.remote) for r in ranges))
