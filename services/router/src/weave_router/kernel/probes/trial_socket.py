"""Sends and receives the datagrams of trials of ports (`core.paths.port_trials`)."""

from __future__ import annotations

import socket
from collections.abc import Iterator

from weave_model.prefix import Family, Prefix, format_address
from weave_router.core.paths.port_trials import Datagram
from weave_router.core.rules.closed_ports import SPARE_PORT

_DOMAINS = {Family.IPV4: socket.AF_INET, Family.IPV6: socket.AF_INET6}
_RECEIVE_BYTES = 64
# Other tasks get their turn after this many datagrams.
_BATCH = 256


class TrialSocket:
    """Listens at the spare port. Rules lead the trials of all ports there. Never blocks."""

    def __init__(self, *, has_ipv6: bool) -> None:
        """Raises OSError if another program has the port."""
        self._socket = socket.socket(
            socket.AF_INET6 if has_ipv6 else socket.AF_INET, socket.SOCK_DGRAM
        )
        try:
            if has_ipv6:
                self._socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            self._socket.setblocking(False)
            self._socket.bind(("", SPARE_PORT))
        except OSError:
            self._socket.close()
            raise

    def fileno(self) -> int:
        """Readable when datagrams have arrived."""
        return self._socket.fileno()

    def close(self) -> None:
        """Closes the socket. Idempotent."""
        self._socket.close()

    def send(self, datagram: Datagram, source: Prefix | None) -> None:
        """Without a `source`, the route chooses one. Raises OSError.

        Each datagram has a new source port. From the spare port, a firewall that knows connections
        would take it for an answer to WireGuard's packets, and let it pass.
        """
        address = datagram.address
        with socket.socket(_DOMAINS[address.family], socket.SOCK_DGRAM) as sender:
            sender.setblocking(False)
            if source is not None:
                sender.bind((_text(source), 0))
            sender.sendto(datagram.payload, (_text(address), datagram.port))

    def received(self) -> Iterator[Datagram]:
        """Datagrams that have arrived. The socket stays readable if there are more."""
        for _ in range(_BATCH):
            try:
                payload, (host, *_) = self._socket.recvfrom(_RECEIVE_BYTES)
            except OSError:
                return
            # The socket shows IPv4 addresses as mapped ones.
            bare = host.removeprefix("::ffff:") if "." in host else host.partition("%")[0]
            datagram = Datagram.parse(payload, Prefix.parse(bare))
            if datagram is not None:
                yield datagram


def _text(address: Prefix) -> str:
    return format_address(address.family, address.address)
