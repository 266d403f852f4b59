"""Channels to other services, and the deadlines of calls."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from typing import Any

import pytest

from weave_runtime.rpc.client import connect, time_left
from weave_runtime.rpc.server import Server


async def test_channel_finds_a_service_that_starts_later(toy: Any, socket_path: Path) -> None:
    async with connect(socket_path) as channel:
        call = toy.call(channel, b"hello", timeout=20, wait_for_ready=True)
        server = Server(socket_path, ready=str)
        server.add(toy.register, toy)
        async with server:
            assert await call == b"hello"


class Context:
    def __init__(self, left: float | None) -> None:
        self._left = left

    def time_remaining(self) -> float | None:
        return self._left


@pytest.mark.parametrize(
    ("left", "limit", "margin", "expected"),
    [(None, 5, 1, 5), (3, 5, 0, 3), (3, 5, 1, 2), (9, 5, 1, 5), (0.5, 5, 1, 0)],
)
def test_call_for_a_caller_has_the_remaining_time_of_that_caller(
    left: float | None, limit: float, margin: float, expected: float
) -> None:
    context: Any = Context(left)

    assert time_left(context, limit, margin_s=margin) == expected


def test_call_without_a_caller_has_the_default_limit() -> None:
    assert time_left(None, 5) == 5


async def test_channel_waits_for_a_service_that_is_slow_to_answer(
    toy: Any, socket_path: Path
) -> None:
    """Services answer slowly on a busy machine. A service that exists must
    not be reported as away."""
    slow_path = socket_path.with_name("slow.sock")
    tasks: list[asyncio.Task[None]] = []

    async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        # The side that closes first may reset the other side.
        with contextlib.suppress(ConnectionError):
            while data := await source.read(1 << 16):
                sink.write(data)
        sink.close()

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await asyncio.sleep(0.3)
        far_reader, far_writer = await asyncio.open_unix_connection(socket_path)
        tasks.append(asyncio.create_task(copy(reader, far_writer)))
        tasks.append(asyncio.create_task(copy(far_reader, writer)))

    server = Server(socket_path, ready=str)
    server.add(toy.register, toy)
    async with server, await asyncio.start_unix_server(relay, slow_path):
        async with connect(slow_path) as channel:
            assert await toy.call(channel, b"patience") == b"patience"
        async with asyncio.timeout(5):
            await asyncio.gather(*tasks)
