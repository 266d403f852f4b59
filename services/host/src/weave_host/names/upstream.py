"""Forwards queries to other name servers, and remembers which of them are silent."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import socket
from collections.abc import Sequence
from pathlib import Path

from dns import message, rcode
from dns.exception import DNSException

from weave_host.core.addresses import NAME_SERVER
from weave_runtime.tasks.background import BackgroundWork

Server = tuple[str, int]

# After this time the query is sent again, and also to the next server. A shorter time would let a
# public server deny a name that the LAN's server is still looking up.
PATIENCE_S = 1.0
# Docker waits 4 s for us, and the C libraries 5 s.
TIMEOUT_S = 3.8
# As in glibc.
_MAX_SERVERS = 3
_MAX_BYTES = 65535


def servers_of(addresses: Sequence[str]) -> list[Server]:
    """The servers to ask, which never include this one."""
    return [(each, 53) for each in addresses if each != NAME_SERVER][:_MAX_SERVERS]


def read_upstreams(path: Path) -> list[Server]:
    """The name servers in a resolv.conf."""
    with contextlib.suppress(OSError):
        lines = map(str.split, path.read_text(errors="replace").splitlines())
        return servers_of([w[1] for w in lines if len(w) > 1 and w[0] == "nameserver"])
    return []


class Forwarder:
    """Servers are asked in their order. A silent one goes last until it answers a probe."""

    def __init__(self) -> None:
        self._work = BackgroundWork()
        self._silent: set[Server] = set()
        self._probed: set[Server] = set()
        self._open: dict[object, asyncio.Task[bytes | None]] = {}

    async def ask(self, servers: Sequence[Server], query: bytes, *, is_tcp: bool) -> bytes | None:
        """The answer, or None if no server has one. Equal queries share one exchange, which also
        ends a forwarding loop."""
        key = (tuple(servers), query[2:], is_tcp)
        if key not in self._open:
            self._open[key] = self._work.start(self._race(servers, query, is_tcp))
            self._open[key].add_done_callback(lambda _: self._open.pop(key))
        answer = await asyncio.shield(self._open[key])
        return answer and query[:2] + answer[2:]

    async def _race(self, servers: Sequence[Server], query: bytes, is_tcp: bool) -> bytes | None:
        waiting = sorted(servers, key=self._silent.__contains__)
        for server in servers[: servers.index(waiting[0])] if waiting else ():
            if server not in self._probed:
                self._probed.add(server)
                self._work.start(self._probe(server, query))
        asked: dict[asyncio.Task[bytes | None], Server] = {}
        try:
            async with asyncio.timeout(TIMEOUT_S):
                while waiting or asked:
                    if waiting:
                        server = waiting.pop(0)
                        asked[asyncio.create_task(self._exchange(server, query, is_tcp))] = server
                    done, _ = await asyncio.wait(
                        asked, timeout=PATIENCE_S, return_when=asyncio.FIRST_COMPLETED
                    )
                    if not done:
                        self._silent.update(asked.values())
                    for task in done:
                        del asked[task]
                        if answer := task.result():
                            return answer
        except TimeoutError:
            pass
        finally:
            for task in asked:
                task.cancel()
        return None

    async def _probe(self, server: Server, query: bytes) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_S):
                await self._exchange(server, query, is_tcp=False)
        self._probed.discard(server)

    async def _exchange(self, server: Server, query: bytes, is_tcp: bool) -> bytes | None:
        # With a port of its own and a random id, an answer is hard to forge.
        query = secrets.token_bytes(2) + query[2:]
        with contextlib.suppress(OSError, EOFError, ValueError):
            answer = await (_over_tcp if is_tcp else _over_udp)(server, query)
            self._silent.discard(server)
            if answer[3] & 0xF not in (rcode.SERVFAIL, rcode.REFUSED):
                return answer
        return None


async def _over_udp(server: Server, query: bytes) -> bytes:
    loop = asyncio.get_running_loop()
    found = socket.getaddrinfo(*server, type=socket.SOCK_DGRAM, flags=socket.AI_NUMERICHOST)[0]
    with socket.socket(found[0], socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as udp:
        udp.connect(found[4])
        while True:
            udp.send(query)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PATIENCE_S):
                    while True:
                        if _answers(answer := await loop.sock_recv(udp, _MAX_BYTES), query):
                            return answer


async def _over_tcp(server: Server, query: bytes) -> bytes:
    reader, writer = await asyncio.open_connection(*server, flags=socket.AI_NUMERICHOST)
    with contextlib.closing(writer):
        writer.write(len(query).to_bytes(2) + query)
        answer = await reader.readexactly(int.from_bytes(await reader.readexactly(2)))
    if not _answers(answer, query):
        raise ValueError("the answer is for another query")
    return answer


def _answers(answer: bytes, query: bytes) -> bool:
    try:
        sent, got = (message.from_wire(each, question_only=True) for each in (query, answer))
    except DNSException:
        return False
    return sent.is_response(got)
