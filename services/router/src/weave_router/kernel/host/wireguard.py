"""The peers of the WireGuard device, and its key."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Protocol

from weave_model.prefix import Prefix
from weave_netlink.wireguard import KEY_BYTES, Device, Endpoint, Peer, Range, WireGuard
from weave_router.core import naming
from weave_router.core.planner.underlay_search import Place, Search
from weave_router.core.planner.wireguard import Found, Tunnel, by_key
from weave_router.core.rules.closed_ports import SPARE_PORT, wireguard_port
from weave_router.core.shared_keys import pair_key
from weave_router.kernel.host.session_clock import SessionClock

# Also keeps a session open while no packets pass. So a session proves that the peer answers.
_KEEPALIVE_S = 25
# How long an end waits for the other one to open the first session.
_TURN_S = 1
# The protocol ends a session after this time.
_SESSION_S = 180
# One for the old keys and one for the new ones.
_MOST_DEVICES = 2


@dataclass(slots=True)
class _Times:
    """What happened when to the peers of one device, by key."""

    clock: SessionClock = field(default_factory=SessionClock)
    met: dict[bytes, float] = field(default_factory=dict)
    searches: dict[bytes, Search] = field(default_factory=dict)
    # When the router last replaced an address that was not the peer's own, or none.
    directed: dict[bytes, int] = field(default_factory=dict)

    def follow(self, keys: Collection[bytes], now: float) -> None:
        """Begins with new peers, and forgets those that are gone."""
        self.met = {key: self.met.get(key, now) for key in keys}
        self.searches = {key: self.searches.get(key) or Search() for key in keys}
        self.directed = {key: at for key, at in self.directed.items() if key in keys}

    def note(self, tunnel: Tunnel, found: Peer | None, wanted: Peer, now: float) -> None:
        """Notes if the router gives a peer an address that none of its packets came from."""
        before = _address(found) if found is not None else None
        if before not in tunnel.underlay and before != _address(wanted):
            self.directed[tunnel.key] = int(now)

    def sources(self, peers: Iterable[Peer]) -> dict[bytes, Prefix]:
        """Where packets of these peers come from. An address of the router's choice counts only
        after the next handshake."""
        proven = (p for p in peers if p.handshake_at >= self.directed.get(p.key, 0))
        return {peer.key: address for peer in proven if (address := _address(peer)) is not None}


class Client(Protocol):
    """See `WireGuard`: the kernel, or a process in user space (sleeve.py)."""

    def close(self) -> None: ...

    def device(self, name: str) -> Device: ...

    def set_private_key(self, name: str, key: bytes, port: int) -> None: ...

    def set_peers(self, name: str, peers: Iterable[Peer]) -> None: ...

    def remove_peers(self, name: str, keys: Iterable[bytes]) -> None: ...


class WireguardDevices:
    """Changes the devices. The planner makes and removes them. Not safe for two threads at once."""

    def __init__(self, client: Client | None = None) -> None:
        """Raises OSError if the kernel has no WireGuard."""
        self._wireguard: Client = client or WireGuard()
        self._is_process = client is not None
        self._times: dict[str, _Times] = {}

    @classmethod
    def is_possible(cls) -> bool:
        """Has the kernel WireGuard? May load its module."""
        try:
            cls().close()
        except OSError:
            return False
        return True

    def close(self) -> None:
        """Closes the socket. Idempotent."""
        self._wireguard.close()

    def arrange(self, name: str, tunnels: Collection[Tunnel] | None, now: float) -> Found:
        """Gives a device a key if it has none, and exactly these peers. None: the peers are not
        known, so those of the device stay. Raises OSError.

        The private key is new for each device. It is never written to a disk.
        """
        port = wireguard_port(naming.wireguard_round(name) or 0)
        found = self._wireguard.device(name)
        if not found.key or found.port != port:
            key = os.urandom(KEY_BYTES)
            self._wireguard.set_private_key(name, key, port)
            found = self._wireguard.device(name)
        times = self._times.setdefault(name, _Times())
        while len(self._times) > _MOST_DEVICES:
            del self._times[next(iter(self._times))]
        found, now = times.clock.steady(found, now)
        searches = {} if tunnels is None else self._arrange_peers(name, found, port, tunnels, now)
        answered = [p for p in found.peers.values() if now - p.handshake_at < _SESSION_S]
        return Found(
            found.key,
            frozenset(peer.key for peer in answered),
            is_process=self._is_process,
            by_tcp=frozenset(key for key, search in searches.items() if search.is_by_tcp),
            unreached=frozenset(key for key, search in searches.items() if search.is_unreached),
            sources=times.sources(answered),
            places={key: search.place for key, search in searches.items() if search.place},
        )

    def _arrange_peers(
        self, name: str, found: Device, port: int, tunnels: Collection[Tunnel], now: float
    ) -> Mapping[bytes, Search]:
        """Gives the device exactly these peers. Returns how the search for each one stands."""
        times = self._times[name]
        known = by_key(tunnels)
        times.follow(known, now)
        wanted = {
            key: _peer(
                tunnel,
                found.peers.get(key),
                _endpoint(tunnel, found.peers.get(key), port, times.searches[key], now),
                _shared_key(tunnel, found),
                may_open=not tunnel.waits or now - times.met[key] >= _TURN_S,
            )
            for key, tunnel in known.items()
            if tunnel.secret is not None or key in found.peers
        }
        for key, peer in wanted.items():
            times.note(known[key], found.peers.get(key), peer, now)
        self._set_peers(name, found, wanted)
        return times.searches

    def _set_peers(self, name: str, found: Device, wanted: Mapping[bytes, Peer]) -> None:
        changed = [peer for key, peer in wanted.items() if found.peers.get(key) != peer]
        # The other node keeps the old way until a packet comes by the new one. The kernel sends one
        # at once when a peer gets a keep-alive interval.
        moving = [peer for peer in changed if _changes_tcp_path(found.peers.get(peer.key), peer)]
        self._wireguard.set_peers(name, [replace(peer, keepalive_s=0) for peer in moving])
        # A range moves to the peer that gets it last.
        self._wireguard.remove_peers(name, found.peers.keys() - wanted.keys())
        self._wireguard.set_peers(name, changed)


def _address(peer: Peer) -> Prefix | None:
    if peer.endpoint is None:
        return None
    return Prefix.from_bytes(peer.endpoint.address, 8 * len(peer.endpoint.address))


def _changes_tcp_path(found: Peer | None, wanted: Peer) -> bool:
    """Whether a peer enters or leaves one."""
    if found is None or found.endpoint == wanted.endpoint:
        return False
    return any(Place(*each).is_tcp for each in (found.endpoint, wanted.endpoint) if each)


def _endpoint(
    tunnel: Tunnel, found: Peer | None, port: int, search: Search, now: float
) -> Endpoint:
    """Where the device sends packets to a peer.

    The device follows a peer to the address that its packets come from. A silent peer is tried at
    all of its addresses in turn. The rules open the spare port to no address of a gateway.
    """
    places = [
        Place(address.to_bytes(), each)
        for each in (port, SPARE_PORT)
        for address in tunnel.underlay
    ]
    outside = [Place(address.to_bytes(), port) for address in tunnel.outside]
    places = outside + places if tunnel.is_behind_nat else places + outside
    present = Place(*found.endpoint) if found is not None and found.endpoint is not None else None
    has_session = found is not None and now - found.handshake_at < _SESSION_S
    search.step(
        places, present, tunnel.tcp, now, has_session=has_session, is_silent=tunnel.is_silent
    )
    place = search.avoid(tunnel.blocked)
    # A new gossip forgets the address of a link. That does not mean that the peer has left it.
    search.listed = [each for each in places if each not in outside]
    return Endpoint(*place)


def _shared_key(tunnel: Tunnel, found: Device) -> bytes | None:
    if tunnel.secret is None:
        return found.peers[tunnel.key].shared_key
    return pair_key(tunnel.secret, found.key, tunnel.key)


def _peer(
    tunnel: Tunnel,
    found: Peer | None,
    endpoint: Endpoint,
    shared_key: bytes | None,
    *,
    may_open: bool,
) -> Peer:
    """A peer with a keep-alive interval gets a packet at once, which opens the session."""
    ranges = frozenset(map(_range, (*tunnel.underlay, *tunnel.blocks)))
    has_session = found is not None and found.handshake_at > 0
    keepalive_s = _KEEPALIVE_S if may_open or has_session else 0
    keeps_ranges = found is not None and found.ranges <= ranges
    return Peer(tunnel.key, endpoint, ranges, keepalive_s, shared_key, keeps_ranges=keeps_ranges)


def _range(address: Prefix) -> Range:
    return Range(address.to_bytes(), address.length)
