"""How packets between nodes enter WireGuard (docs/adr/0020).

A VXLAN device sends to the tunnel end that a forwarding entry names. The underlay address of a peer
gets unencrypted packets. Its overlay address has a route into WireGuard.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import RingView
from weave_router.core import naming
from weave_router.core.planner.inputs import Endpoint
from weave_router.core.planner.underlay_search import Place, TcpPath
from weave_router.core.shared_keys import MeshSecret
from weave_router.core.state import KernelState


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
    secret: MeshSecret | None = None
    # A trial has found this place blocked, and the spare port at its address open.
    blocked: Place | None = None
    # Further endpoints, for NAT: the device accepts no inner packets from them.
    outside: tuple[Prefix, ...] = ()
    is_behind_nat: bool = False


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
        outside=one.outside + other.outside,
        blocked=one.blocked or other.blocked,
        # A peer cannot cut off the true owner by naming no secret, or an unknown one.
        secret=max(one.secret, other.secret, key=_rank),
    )


def _rank(secret: MeshSecret | None) -> tuple[bool, str]:
    return secret is not None, secret.id if secret is not None else ""


def found_rounds(found: KernelState) -> list[int]:
    """The key rounds of the devices in the kernel, the old one first."""
    rounds = (naming.wireguard_round(link.name) for link in found.links)
    return sorted(each for each in rounds if each is not None)
