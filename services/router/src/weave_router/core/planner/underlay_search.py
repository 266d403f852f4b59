"""Where WireGuard sends packets to a peer: over UDP, or by a TCP path if no UDP port answers.

WireGuard follows a peer to the place that its packets come from. So one of the two nodes is enough
to find a place where packets pass. A peer behind NAT sends from a place that it does not know.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from weave_model.prefix import Prefix
from weave_router.core.rules.closed_ports import SPARE_PORT

# How long a peer may be silent at one place. WireGuard tries again after five seconds.
SILENCE_S = 6
_LOOPBACK = bytes((127, 0, 0, 1))


class Place(NamedTuple):
    """An address of 4 or 16 bytes, and a UDP port."""

    address: bytes
    port: int

    @property
    def host(self) -> Prefix:
        """The address."""
        return Prefix.from_bytes(self.address, 8 * len(self.address))

    @property
    def is_tcp(self) -> bool:
        """Whether a TCP path begins there."""
        return self.address == _LOOPBACK


@dataclass(frozen=True, slots=True)
class TcpPath:
    """A TCP path to a peer, which gossip has opened. WireGuard reaches it at `port` of the loopback
    device."""

    port: int
    # The path has ended, because UDP carries the packets, too.
    is_udp_open: bool = False

    @property
    def place(self) -> Place:
        """Where WireGuard sends the packets."""
        return Place(_LOOPBACK, self.port)


@dataclass(slots=True)
class Search:
    """The search for one peer."""

    # Since when the silent peer is tried at its current place.
    since: float | None = None
    # At how many UDP places it was tried in vain.
    misses: int = 0
    # These were all, or it has fallen silent on a TCP path.
    is_unreached: bool = False
    # Packets to it take TCP.
    is_by_tcp: bool = False
    # Its UDP places at the last step.
    listed: Sequence[Place] = ()
    # Where its packets go since the last step.
    place: Place | None = None
    # The TCP path of the last step.
    offered: TcpPath | None = None

    def step(
        self,
        places: Sequence[Place],
        present: Place | None,
        tcp: TcpPath | None,
        now: float,
        *,
        has_session: bool,
        is_silent: bool,
    ) -> Place:
        """The next place. `places`: those over UDP, best first. `is_silent`: the peer answers no
        probe, although there may be a session."""
        has_left = present in self.listed and present not in places
        fresh = tcp if tcp != self.offered else None
        self.listed, self.offered = places, tcp
        if present and present.is_tcp and present != self.place:
            # WireGuard has followed a packet there. The probes need time to notice.
            self.since = None
        if present is None or has_left:
            place = places[0]
        elif present.is_tcp and tcp and tcp.is_udp_open:
            self._succeed()
            place = places[0]
        elif present.is_tcp and fresh:
            # It replaces a path that has ended, even if no probe is lost yet.
            place, self.since = fresh.place, None
        elif has_session and not is_silent:
            self._succeed()
            place = present
        else:
            if self.since is None:
                # Probes have failed for a few seconds already. But a broken TCP path gets a
                # successor in this time.
                self.since = now - SILENCE_S if has_session and not present.is_tcp else now
            # A path where the peer was silent gets its next turn after all UDP places.
            is_turn = present.is_tcp or self.misses >= len(places)
            usable = tcp if is_turn else fresh if self.is_unreached else None
            place = self._after(places, present, usable, now - self.since >= SILENCE_S)
            if place != present:
                self.since = now
        self.is_by_tcp, self.place = place.is_tcp, place
        return place

    def avoid(self, blocked: Place | None) -> Place:
        """The place of the last step, or another one if a trial has found it blocked."""
        assert self.place is not None
        if self.place == blocked and blocked in self.listed:
            # The spare port is open. But the search must get further if the peer is silent there.
            after = self.listed[(self.listed.index(blocked) + 1) % len(self.listed)]
            self.place = after if self.misses else Place(blocked.address, SPARE_PORT)
        return self.place

    def _succeed(self) -> None:
        self.since, self.misses, self.is_unreached = None, 0, False

    def _after(
        self, places: Sequence[Place], present: Place, tcp: TcpPath | None, is_over: bool
    ) -> Place:
        """The place after one where the peer is silent. `is_over`: it had enough time."""
        if tcp and not tcp.is_udp_open and tcp.place != present:
            return tcp.place
        if not is_over:
            return present
        if present not in places:
            self.misses, self.is_unreached = 0, present.is_tcp
            return places[0]
        self.misses += 1
        self.is_unreached |= self.misses >= len(places)
        return places[(places.index(present) + 1) % len(places)]
