"""The listener limits the rate and number of handshakes, and says when its port is in use."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from weave_gossip.core.links.gate import Lane
from weave_gossip.network.link.framing import PlainStream
from weave_gossip.network.link.listener import Listener, bind
from weave_model.errors import StartError
from weave_runtime.testing.waiting import eventually


def test_bind_names_the_port_when_it_is_in_use() -> None:
    with contextlib.closing(bind("127.0.0.1", 0)[0]) as taken:
        port = taken.getsockname()[1]

        with pytest.raises(StartError, match=rf"127\.0\.0\.1:{port} is in use by another process"):
            bind("127.0.0.1", port)


def test_bind_names_the_address_when_this_host_does_not_have_it() -> None:
    with pytest.raises(StartError, match=r"cannot listen on 192\.0\.2\.1:6783"):
        bind("192.0.2.1", 6783)


def test_bind_uses_one_port_for_both_families_without_a_host() -> None:
    sockets = bind("", 0)

    families = {each.family for each in sockets}
    ports = {each.getsockname()[1] for each in sockets}
    for each in sockets:
        each.close()

    assert socket.AF_INET in families
    assert len(ports) == 1


class Guests:
    """Serves connections by waiting, and counts them."""

    def __init__(self) -> None:
        self.came = self.present = self.from_peers = 0
        self.leave = asyncio.Event()

    async def serve(self, plain: PlainStream, address: str) -> None:
        self.came += 1
        self.present += 1
        self.from_peers += address.startswith("127.0.0.9:")
        try:
            await self.leave.wait()
        finally:
            self.present -= 1
            plain.abort()


@contextlib.asynccontextmanager
async def listening(listener: Listener) -> AsyncIterator[Callable[..., Any]]:
    sockets = bind("127.0.0.1", 0)
    accepting = asyncio.ensure_future(listener.run(sockets[0]))
    writers: list[asyncio.StreamWriter] = []

    async def connect(count: int, source: str = "127.0.0.1") -> None:
        for _ in range(count):
            _, writer = await asyncio.open_connection(
                *sockets[0].getsockname(), local_addr=(source, 0)
            )
            writers.append(writer)

    yield connect
    await listener.stop()
    assert accepting.cancelled()
    for writer in writers:
        writer.transport.abort()
    await asyncio.sleep(0)


def listener_of(guests: Guests, **options: Any) -> Listener:
    """Peers are at 127.0.0.9; `options` are those of the lane of unknown hosts."""
    now = asyncio.get_running_loop().time()
    return Listener(
        guests.serve,
        peers=Lane(now),
        unknown_hosts=Lane(now, **options),
        known_hosts=frozenset({"127.0.0.9"}),
    )


async def test_listener_limits_the_handshakes_of_one_address(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Two unknown hosts: one connects and sends nothing, the other one comes later."""
    guests = Guests()

    async with listening(listener_of(guests, max_per_host=3)) as connect:
        await connect(9)
        await eventually(lambda: guests.came == 3 and "too many connections" in caplog.text)
        await connect(1, "127.0.0.2")
        await eventually(lambda: guests.came == 4)


async def test_listener_logs_refused_connections_of_many_hosts_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """An unknown host with many addresses would otherwise fill the log."""
    guests = Guests()

    async with listening(listener_of(guests, max_per_host=1)) as connect:
        for number in range(10, 20):
            await connect(2, f"127.0.0.{number}")
        await eventually(lambda: guests.came == 10)

    assert caplog.text.count("too many connections") == 1


async def test_listener_cancels_the_oldest_handshake_when_there_are_too_many() -> None:
    guests = Guests()

    async with listening(listener_of(guests, max_handshakes=2)) as connect:
        await connect(3)
        await eventually(lambda: guests.came == 3)
        await eventually(lambda: guests.present == 2)


async def test_listener_accepts_peers_during_a_flood_from_unknown_hosts() -> None:
    guests = Guests()

    async with listening(listener_of(guests)) as connect:
        for number in range(10, 40):
            await connect(20, f"127.0.0.{number}")
        before = guests.from_peers
        async with asyncio.timeout(2):
            await connect(1, "127.0.0.9")
            await eventually(lambda: guests.from_peers == before + 1)


async def test_listener_continues_after_a_failed_handshake(
    caplog: pytest.LogCaptureFixture,
) -> None:
    came = []

    async def serve(plain: PlainStream, address: str) -> None:
        came.append(address)
        plain.abort()
        raise RuntimeError("a bug")

    now = asyncio.get_running_loop().time()

    async with listening(Listener(serve, peers=Lane(now), unknown_hosts=Lane(now))) as connect:
        await connect(2)
        await eventually(lambda: len(came) == 2)

    assert came[0].startswith("127.0.0.1:")
    assert "an inbound connection failed unexpectedly" in caplog.text
