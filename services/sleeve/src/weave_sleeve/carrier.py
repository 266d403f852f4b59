"""One device: waits for the router and for the packet loops, and calls the tunnel once a second."""

from __future__ import annotations

import os
import selectors
import socket
import sys
import time

from weave_model.wireguard import KEY_BYTES, WireGuardSetup, WireGuardState
from weave_sleeve.ciphers import LibraryCiphers
from weave_sleeve.packet_loops import Event, PacketLoops
from weave_sleeve.router_link import Descriptors, RouterLink
from weave_sleeve.tunnel import Tunnel

_TICK_S = 1.0
_LONGEST_EVENT = 1 << 17
# Linux has had the first one since 5.0. Python has no names for them.
_UDP_GRO, _IP_RECVTOS = 104, 13


class Carrier:
    """Carries the packets of a TUN device until it is gone."""

    def __init__(self, router: str, library: str, link: RouterLink, first: WireGuardSetup) -> None:
        """`router`: its socket. `library`: the packet loops. `first`: what came over `link` first.
        Raises ValueError if there are no descriptors."""
        if link.descriptors is None:
            raise ValueError("the first setup has no descriptors")
        self._router = router
        self._link: RouterLink | None = link
        self._descriptors = held = link.descriptors
        self._events, self._reports = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._family = _prepare(held)
        self._ciphers = LibraryCiphers(library)
        reports = self._reports.fileno()
        self._loops = PacketLoops(library, held.table, held.tun, held.udp, reports)
        if not first.private_key and not any(self._loops.private_key):
            # The memory had another version, and an earlier router made the key. So it is lost.
            self._loops.private_key = os.urandom(KEY_BYTES)
        self._tunnel = self._new_tunnel(first)
        # When it last did its regular work.
        self.ticked_at = time.monotonic()

    @property
    def has_router(self) -> bool:
        """Whether the router has the descriptors, too."""
        return self._link is not None

    def run(self) -> None:
        """Returns when the TUN device is gone."""
        thread = self._loops.start()
        self._tell(self._tunnel.state())
        next_tick = time.monotonic()
        while thread.is_alive():
            sources = [s for s in (self._link, self._events) if s is not None]
            wait = max(0.0, next_tick - time.monotonic())
            with selectors.PollSelector() as selector:
                for source in sources:
                    selector.register(source, selectors.EVENT_READ)
                ready = [key.fileobj for key, _ in selector.select(wait)]
            if self._link is not None and self._link in ready:
                self._listen(self._link)
            if self._events in ready:
                event = Event.parse(self._events.recv(_LONGEST_EVENT))
                self._tunnel.take(event, time.monotonic())
            if time.monotonic() >= next_tick:
                self.ticked_at = time.monotonic()
                next_tick = self.ticked_at + _TICK_S
                self._tunnel.tick(time.monotonic())
                self._report()
        self._close()

    def _listen(self, link: RouterLink) -> None:
        try:
            for setup in link.read():
                if setup.private_key and setup.private_key != self._loops.private_key:
                    self._tunnel = self._new_tunnel(setup)
                    self._tell(self._tunnel.state())
                else:
                    self._loops.set(setup.mtu, setup.hosts)
                    self._tunnel.set_up(setup)
        except OSError:
            self._lose_link()
        except ValueError as error:
            sys.stderr.write(f"ignored a message of the router: {error}\n")

    def _report(self) -> None:
        """Tells the router about changes, or looks for it."""
        if self._link is not None:
            if changes := self._tunnel.changes():
                self._tell(changes)
            return
        try:
            self._link = RouterLink(self._router, self._descriptors)
        except OSError:
            return
        self._tell(self._tunnel.state())

    def _tell(self, state: WireGuardState) -> None:
        try:
            if self._link is not None:
                self._link.tell(state)
        except OSError:
            self._lose_link()

    def _lose_link(self) -> None:
        if self._link is not None:
            self._link.close()
            self._link = None

    def _new_tunnel(self, setup: WireGuardSetup) -> Tunnel:
        if setup.private_key:
            self._loops.private_key = setup.private_key
        self._loops.set(setup.mtu, setup.hosts)
        return Tunnel(self._loops, self._ciphers, setup, self._family, os.urandom)

    def _close(self) -> None:
        self._lose_link()
        self._loops.release()
        self._events.close()
        self._reports.close()
        for descriptor in (self._descriptors.tun, self._descriptors.udp, self._descriptors.table):
            os.close(descriptor)


def _prepare(held: Descriptors) -> socket.AddressFamily:
    """Lets the kernel collect datagrams of one sender, and tell their marks of congestion. Returns
    the family of the socket."""
    os.set_blocking(held.tun, False)
    with socket.socket(fileno=os.dup(held.udp)) as udp:
        udp.setsockopt(socket.IPPROTO_UDP, _UDP_GRO, 1)
        # A socket for IPv6 takes datagrams of IPv4, too.
        udp.setsockopt(socket.IPPROTO_IP, _IP_RECVTOS, 1)
        if udp.family == socket.AF_INET6:
            udp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVTCLASS, 1)
        return socket.AddressFamily(udp.family)
