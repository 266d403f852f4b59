"""Accepts connections and starts a handshake for those that the gate allows."""

from __future__ import annotations

import asyncio
import errno
import functools
import logging
import socket
from collections.abc import Awaitable, Callable, Container

from weave_gossip.core.links.gate import Lane, Pass, network_of
from weave_gossip.network.link.framing import PlainStream
from weave_model.errors import StartError
from weave_model.target import format_endpoint
from weave_runtime.observability.logs import once_per
from weave_runtime.tasks.retried import Retried

log = logging.getLogger(__name__)
log.addFilter(once_per(60))

# Connections that wait in the kernel while this process is busy. The kernel itself allows 4096, see
# net.core.somaxconn.
_BACKLOG = 1024
# The kernel closes a connection when sent bytes are not acknowledged for this time. The same time
# as for a silent link.
_USER_TIMEOUT_MS = 8000
# The pause when the process has no file descriptors or memory left.
_PAUSE_S = 1.0
# How often the log says that connections are refused. An unknown host may have many addresses.
_WARN_PERIOD_S = 60.0


def bind(host: str, port: int) -> list[socket.socket]:
    """Listening sockets, one per address family. Raises StartError with the port."""
    sockets: list[socket.socket] = []
    families = [socket.AF_INET6 if ":" in host else socket.AF_INET]
    if not host and socket.has_ipv6:
        families.append(socket.AF_INET6)
    try:
        for family in families:
            try:
                listening = socket.socket(family, socket.SOCK_STREAM)
            except OSError:
                # A kernel without IPv6.
                continue
            sockets.append(listening)
            listening.setblocking(False)
            listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if family == socket.AF_INET6:
                listening.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            # Port 0 (tests): both families use the port that the first one got.
            listening.bind((host, port or sockets[0].getsockname()[1]))
            listening.listen(_BACKLOG)
    except OSError as error:
        for listening in sockets:
            listening.close()
        where = format_endpoint(host, port) if host else f"TCP port {port}"
        if error.errno == errno.EADDRINUSE:
            raise StartError(
                f"{where} is in use by another process: stop it, or choose another with --port"
            ) from error
        raise StartError(f"cannot listen on {where}: {error.strerror}") from error
    return sockets


def tune(connection: socket.socket) -> None:
    """Sets the socket options of a mesh connection."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _USER_TIMEOUT_MS)


class Listener:
    """Passes accepted connections to `serve`, which owns them. Call `run` for each listening
    socket.

    It accepts all connections at once and closes the refused ones. Connections that wait in the
    kernel would keep others out.
    """

    def __init__(
        self,
        serve: Callable[[PlainStream, str], Awaitable[None]],
        *,
        peers: Lane,
        unknown_hosts: Lane,
        known_hosts: Container[str] = frozenset(),
    ) -> None:
        self._serve = serve
        self._peers = peers
        self._unknown_hosts = unknown_hosts
        self._known_hosts = known_hosts
        # Connections whose handshake has not started.
        self._waiting: dict[Pass, socket.socket] = {}
        self._handshakes: dict[Pass, asyncio.Task[None]] = {}
        self._accepting: set[asyncio.Task[None]] = set()
        self._warn_again = float("-inf")

    async def run(self, listening: socket.socket) -> None:
        """Accepts until cancelled or stopped, then closes the socket."""
        loop = asyncio.get_running_loop()
        current = asyncio.current_task()
        assert current is not None
        self._accepting.add(current)
        try:
            while True:
                connection, address = await self._accept(loop, listening)
                self._admit(loop, connection, address[0], address[1])
                # `_accept` does not wait while there are connections, so other tasks need a turn.
                await asyncio.sleep(0)
        finally:
            self._accepting.discard(current)
            listening.close()

    async def stop(self) -> None:
        """Stops accepting and cancels all handshakes. Idempotent."""
        tasks = {*self._accepting, *self._handshakes.values()}
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    async def _accept(
        self, loop: asyncio.AbstractEventLoop, listening: socket.socket
    ) -> tuple[socket.socket, tuple[str, int]]:
        with Retried("accept connections") as accepting:
            while True:
                try:
                    return await loop.sock_accept(listening)
                except OSError as error:
                    if error.errno not in (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM):
                        # The connection was reset before we took it.
                        continue
                    accepting.failed(error)
                    await asyncio.sleep(_PAUSE_S)

    def _admit(
        self, loop: asyncio.AbstractEventLoop, connection: socket.socket, host: str, port: int
    ) -> None:
        is_known = host in self._known_hosts
        lane = self._peers if is_known else self._unknown_hosts
        place = lane.enter(host if is_known else network_of(host), loop.time())
        if place is None:
            connection.close()
            if loop.time() >= self._warn_again:
                self._warn_again = loop.time() + _WARN_PERIOD_S
                log.warning("too many connections at once, closed one from %s", host)
            return
        if (surplus := lane.take_surplus()) is not None:
            self._handshakes[surplus].cancel()
        self._waiting[place] = connection
        work = self._handle(place, format_endpoint(host, port))
        task = self._handshakes[place] = loop.create_task(work, name=f"accept {host}")
        task.add_done_callback(functools.partial(self._finished, lane, place))

    async def _handle(self, place: Pass, address: str) -> None:
        await asyncio.sleep(place.wait_s)
        connection = self._waiting.pop(place)
        connection.setblocking(False)
        tune(connection)
        reader, writer = await asyncio.open_connection(sock=connection)
        await self._serve(PlainStream(reader, writer), address)

    def _finished(self, lane: Lane, place: Pass, task: asyncio.Task[None]) -> None:
        del self._handshakes[place]
        lane.leave(place)
        if place in self._waiting:
            self._waiting.pop(place).close()
        if not task.cancelled() and (error := task.exception()):
            log.error("an inbound connection failed unexpectedly", exc_info=error)
