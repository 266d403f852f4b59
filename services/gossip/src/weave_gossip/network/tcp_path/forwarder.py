"""Runs all TCP paths in one thread."""

from __future__ import annotations

import contextlib
import socket
import time

from weave_gossip.network.tcp_path.copier import Copier, Reason, Stop
from weave_gossip.network.tcp_path.orders import Event, Order, read_order, write_event
from weave_gossip.network.tcp_path.path import Path
from weave_gossip.network.tcp_path.trial import Trial

# WireGuard sends a packet every 25 seconds as long as it uses the path.
_IDLE_S = 90.0
_TICK_S = 10.0


class Forwarder:
    """Runs as long as there are paths."""

    def __init__(self, orders: socket.socket) -> None:
        """gossip gives paths over `orders`, and hears there what happens to them."""
        self._orders = orders
        self._paths: dict[int, Path] = {}
        # The paths of the sockets `connection` and `outside`.
        self._numbers: dict[int, int] = {}
        self._copier = Copier()
        self._copier.watch(orders.fileno())

    def run(self) -> None:
        """Returns after the last path, or when gossip has ended."""
        with contextlib.closing(self._copier), contextlib.suppress(EOFError, ConnectionError):
            self._take_order()
            next_tick = time.monotonic() + _TICK_S
            while self._paths or self._has_order():
                self._handle(self._copier.run(next_tick - time.monotonic()))
                if time.monotonic() >= next_tick:
                    next_tick = time.monotonic() + _TICK_S
                    self._end_unused()
        for path in self._paths.values():
            path.close()

    def _has_order(self) -> bool:
        try:
            return bool(self._orders.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT))
        except BlockingIOError:
            return False

    def _handle(self, stop: Stop) -> None:
        if stop.reason is Reason.TIME_IS_OVER:
            return
        if stop.descriptor == self._orders.fileno():
            self._take_order()
            return
        number = self._numbers[stop.descriptor]
        path = self._paths[number]
        if stop.reason is Reason.PATH_ENDED:
            self._end(number)
        elif stop.reason is Reason.PATH_OPENED:
            write_event(self._orders, number, Event.OPENED)
        elif stop.reason is Reason.HANDSHAKE:
            path.try_udp(stop.handshake, time.monotonic())
        elif path.receive_by_udp():
            write_event(self._orders, number, Event.UDP_PASSES)

    def _take_order(self) -> None:
        order, sockets = read_order(self._orders)
        number = order.number
        if order.is_end:
            if number in self._paths:
                self._end(number)
            return
        try:
            path = self._open(sockets, order)
        except (OSError, ValueError) as error:
            for each in sockets:
                each.close()
            write_event(self._orders, number, Event.ENDED, str(error))
            return
        self._copier.watch(path.outside.fileno())
        self._paths[number] = path
        for each in (path.connection, path.outside):
            self._numbers[each.fileno()] = number

    def _open(self, sockets: list[socket.socket], order: Order) -> Path:
        """Raises OSError if the connection has broken, and ValueError if a socket is missing or the
        other node has sent nonsense."""
        # The kernel leaves sockets out if the process has too many.
        connection, local = sockets
        assert order.tls is not None
        path = Path(connection, local, Trial(time.monotonic(), is_behind_nat=order.is_behind_nat))
        try:
            self._copier.add(connection.fileno(), local.fileno(), order.began, order.tls)
        except ValueError:
            path.close()
            raise
        return path

    def _end_unused(self) -> None:
        for number, path in list(self._paths.items()):
            if self._copier.unused_s(path.connection.fileno()) > _IDLE_S:
                self._end(number)

    def _end(self, number: int) -> None:
        path = self._paths.pop(number)
        failure = self._copier.remove(path.connection.fileno())
        self._copier.forget(path.outside.fileno())
        for each in (path.connection, path.outside):
            del self._numbers[each.fileno()]
        path.close()
        write_event(self._orders, number, Event.ENDED, failure)
