"""DNS over UDP and TCP, with limits for each client."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

from dns import flags, message, rcode
from dns.exception import DNSException, FormError

from weave_host.names.resolver import MAX_DATAGRAM, Resolver, reply
from weave_model.errors import Conflict
from weave_runtime.background import BackgroundWork

# Of one client.
QUERIES_PER_S = 500
# TCP connections of one client and of all. Forwarded queries have the same limits.
MAX_OPEN, MAX_OPEN_OF_ALL = 64, 512
_IDLE_S = 10.0
# linux/in.h. The router may add the address later.
_IP_FREEBIND = 15


class NameServer(asyncio.DatagramProtocol):
    """Clients that `is_allowed` refuses get no answer at all."""

    def __init__(
        self,
        resolver: Resolver,
        is_allowed: Callable[[str], bool],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._resolver = resolver
        self._is_allowed = is_allowed
        self._clock = clock
        self._work = BackgroundWork()
        self._second = 0
        self._queries = Counter[str]()
        self._connections = Counter[str]()
        self._forwarded = Counter[str]()
        self._udp: socket.socket

    @contextlib.asynccontextmanager
    async def listening(self, address: str, port: int) -> AsyncIterator[None]:
        """Serves inside `async with`. Raises Conflict."""
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as self._udp:
            tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, True)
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
                transport, _ = await loop.create_datagram_endpoint(lambda: self, sock=self._udp)
                with contextlib.closing(transport):
                    yield

    def datagram_received(self, data: bytes, addr: tuple[Any, ...]) -> None:
        if self._admits(addr[0], len(data)):
            self._work.start(self._serve_datagram(data, addr))

    async def _serve_datagram(self, data: bytes, client: tuple[Any, ...]) -> None:
        with contextlib.suppress(DNSException, OSError):
            # The transport would queue answers without a limit.
            self._udp.sendto(await self._answer(data, client[0], is_tcp=False), client)

    async def _serve_stream(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        client = writer.get_extra_info("peername")[0]
        ended = contextlib.suppress(DNSException, OSError, EOFError)
        try:
            with ended, _place(self._connections, client) as has_place:
                while has_place and self._is_allowed(client):
                    async with asyncio.timeout(_IDLE_S):
                        size = int.from_bytes(await reader.readexactly(2))
                        if not self._admits(client, size):
                            return
                        data = await reader.readexactly(size)
                    answer = await self._answer(data, client, is_tcp=True)
                    writer.write(len(answer).to_bytes(2) + answer)
                    async with asyncio.timeout(_IDLE_S):
                        await writer.drain()
        finally:
            writer.transport.abort()

    def _admits(self, client: str, size: int) -> bool:
        if size > MAX_DATAGRAM or not self._is_allowed(client):
            return False
        if (second := int(self._clock())) != self._second:
            self._second = second
            self._queries.clear()
        self._queries[client] += 1
        return self._queries[client] <= QUERIES_PER_S

    async def _answer(self, data: bytes, client: str, *, is_tcp: bool) -> bytes:
        query = message.from_wire(data)
        if query.flags & flags.QR:
            raise FormError
        if (answer := self._resolver.answer(query)) is None:
            with _place(self._forwarded, client) as has_place:
                if has_place:
                    answer = await self._resolver.forward(query, is_tcp=is_tcp)
                else:
                    answer = reply(query, rcode.SERVFAIL)
        size = 65535 if is_tcp else min(max(query.payload, 512), MAX_DATAGRAM)
        return answer.to_wire(max_size=size, prefer_truncation=True, want_shuffle=False)


@contextlib.contextmanager
def _place(taken: Counter[str], client: str) -> Iterator[bool]:
    """Counts something of a client inside `with`. Gives whether it is within the limits."""
    taken[client] += 1
    try:
        yield taken[client] <= MAX_OPEN and taken.total() <= MAX_OPEN_OF_ALL
    finally:
        taken[client] -= 1
        if not taken[client]:
            del taken[client]
