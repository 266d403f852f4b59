"""DNS over UDP and TCP. Clients take turns, and each has limits.

All clients share one socket. So it is emptied first, into a queue for each client, and the kernel
drops the datagrams of a client that has used up its second.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections import Counter, deque
from collections.abc import AsyncIterator, Callable, Iterator

from dns import rcode
from dns.exception import DNSException
from dns.message import Message

from weave_host.names.blocking import block
from weave_host.names.resolver import MAX_DATAGRAM, Resolver, reply
from weave_model.errors import Conflict
from weave_runtime.tasks.background import BackgroundWork

# Of one client.
QUERIES_PER_S = 500
# TCP connections of one client and of all.
MAX_OPEN, MAX_OPEN_OF_ALL = 64, 512
# The same for queries that wait, mostly for other servers.
MAX_WAITING, MAX_WAITING_OF_ALL = 512, 2048
# A client gets so many of both, whatever the others have taken.
_RESERVED = 8
_IDLE_S = 10.0
# After this time, the other work of the process gets its turn.
_SLICE_S = 0.002
_READ_AT_ONCE = 1024
# About 10,000 queries, which arrive while this process waits for the CPU.
_BUFFER_BYTES = 4 << 20
# linux/in.h. The router may add the address later.
_IP_FREEBIND = 15
# asm-generic/socket.h. It needs root.
_SO_RCVBUFFORCE = 33


class NameServer:
    """Clients that the resolver does not know get no answer at all."""

    def __init__(self, resolver: Resolver, clock: Callable[[], float] = time.monotonic) -> None:
        self._resolver = resolver
        self._clock = clock
        self._work = BackgroundWork()
        self._second = 0
        self._queries = Counter[str]()
        self._blocked: list[str] = []
        self._connections = Counter[str]()
        self._waiting = Counter[str]()
        # Datagrams and their ports, in the order of the turns.
        self._queues: dict[str, deque[tuple[bytes, int]]] = {}
        self._is_due = False
        self._udp: socket.socket

    @contextlib.asynccontextmanager
    async def listening(self, address: str, port: int) -> AsyncIterator[None]:
        """Serves inside `async with`. Raises Conflict."""
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as self._udp:
            tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, True)
            self._udp.setblocking(False)
            for option in (socket.SO_RCVBUF, _SO_RCVBUFFORCE):
                with contextlib.suppress(PermissionError):
                    self._udp.setsockopt(socket.SOL_SOCKET, option, _BUFFER_BYTES)
            try:
                for each in (tcp, self._udp):
                    each.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, True)
                    each.bind((address, port))
            except OSError as error:
                raise Conflict(
                    f"cannot listen on {address}:{port}: {error.strerror};"
                    " no other DNS server may listen on all addresses"
                ) from error
            loop = asyncio.get_running_loop()
            with contextlib.closing(await asyncio.start_server(self._serve_stream, sock=tcp)):
                loop.add_reader(self._udp, self._serve_datagrams)
                try:
                    yield
                finally:
                    loop.remove_reader(self._udp)

    def _serve_datagrams(self) -> None:
        self._read()
        queues, until = self._queues, time.monotonic() + _SLICE_S
        while queues and time.monotonic() < until:
            client = next(iter(queues))
            queue = queues.pop(client)
            data, port = queue.popleft()
            if queue:
                queues[client] = queue
            try:
                answer = self._resolver.answer(data, client, is_tcp=False)
            except DNSException:
                continue
            if isinstance(answer, bytes):
                self._send(answer, client, port)
            else:
                self._work.start(self._send_later(answer, data, client, port))
        if queues and not self._is_due:
            self._is_due = True
            asyncio.get_running_loop().call_soon(self._go_on)

    def _go_on(self) -> None:
        self._is_due = False
        self._serve_datagrams()

    def _read(self) -> None:
        for _ in range(_READ_AT_ONCE):
            try:
                data, (client, port) = self._udp.recvfrom(MAX_DATAGRAM + 1)
            except OSError:
                return
            if self._admits(client, len(data)):
                # Its client has given up an older query.
                queue = self._queues.setdefault(client, deque(maxlen=2 * QUERIES_PER_S))
                queue.append((data, port))

    def _send(self, answer: bytes, client: str, port: int) -> None:
        with contextlib.suppress(OSError):
            self._udp.sendto(answer, (client, port))

    async def _send_later(self, query: Message, data: bytes, client: str, port: int) -> None:
        with contextlib.suppress(DNSException):
            self._send(await self._answer_slowly(query, data, client, is_tcp=False), client, port)

    async def _serve_stream(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        client = writer.get_extra_info("peername")[0]
        ended = contextlib.suppress(DNSException, OSError, EOFError)
        try:
            with ended, _place(self._connections, client, MAX_OPEN, MAX_OPEN_OF_ALL) as has_place:
                while has_place and self._resolver.clients.find(client):
                    async with asyncio.timeout(_IDLE_S):
                        size = int.from_bytes(await reader.readexactly(2))
                        if not self._admits(client, size):
                            return
                        data = await reader.readexactly(size)
                    answer = self._resolver.answer(data, client, is_tcp=True)
                    if not isinstance(answer, bytes):
                        answer = await self._answer_slowly(answer, data, client, is_tcp=True)
                    writer.write(len(answer).to_bytes(2) + answer)
                    async with asyncio.timeout(_IDLE_S):
                        await writer.drain()
                    # Nothing above waits if the client has sent many queries at once.
                    await asyncio.sleep(0)
        finally:
            writer.transport.abort()

    async def _answer_slowly(
        self, query: Message, data: bytes, client: str, *, is_tcp: bool
    ) -> bytes:
        with _place(self._waiting, client, MAX_WAITING, MAX_WAITING_OF_ALL) as has_place:
            if not has_place:
                return reply(query, rcode.SERVFAIL)
            return await self._resolver.answer_slowly(query, data, client, is_tcp=is_tcp)

    def _admits(self, client: str, size: int) -> bool:
        now = self._clock()
        if int(now) != self._second:
            self._second = int(now)
            self._queries.clear()
        count = self._queries[client] = self._queries[client] + 1
        if count == QUERIES_PER_S + 1:
            if not self._blocked:
                asyncio.get_running_loop().call_later(1 - now % 1, self._unblock)
            self._block([*self._blocked, client])
        if count > QUERIES_PER_S or size > MAX_DATAGRAM:
            return False
        return self._resolver.clients.find(client) is not None

    def _unblock(self) -> None:
        # A timer may come early. A client must not stay over its limit without the filter.
        for client in self._blocked:
            del self._queries[client]
        self._block([])

    def _block(self, clients: list[str]) -> None:
        self._blocked = clients
        # Without the filter, `_admits` still refuses them.
        with contextlib.suppress(OSError):
            block(self._udp, clients)


@contextlib.contextmanager
def _place(taken: Counter[str], client: str, limit: int, of_all: int) -> Iterator[bool]:
    """Counts something of a client inside `with`. Gives whether it is within the limits."""
    taken[client] += 1
    try:
        yield taken[client] <= limit and (taken[client] <= _RESERVED or taken.total() <= of_all)
    finally:
        taken[client] -= 1
        if not taken[client]:
            del taken[client]
