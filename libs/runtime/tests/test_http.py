"""Probes and metrics over HTTP."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Iterator
from typing import Any

import pytest

from weave_model.errors import Conflict, Invalid
from weave_runtime.network.http import HttpServer


async def exchange(server: HttpServer, request: bytes) -> bytes:
    """Sends a request and returns the answer, or nothing if the server only
    closes the connection."""
    async with asyncio.timeout(10):
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(request)
        try:
            answer = await reader.read()
        except ConnectionResetError:
            answer = b""
        writer.close()
        with contextlib.suppress(ConnectionResetError):
            await writer.wait_closed()
        return answer


async def get(server: HttpServer, path: str) -> tuple[int, str]:
    answer = await exchange(server, f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    head, _, body = answer.decode().partition("\r\n\r\n")
    assert f"Content-Length: {len(body.encode())}" in head
    return int(head.split()[1]), body


def serving(ready: Any = str, **options: Any) -> HttpServer:
    return HttpServer("127.0.0.1:0", ready=ready, **options)


async def test_process_is_alive_although_it_is_not_ready() -> None:
    async with serving(lambda: "no ring yet") as server:
        assert await get(server, "/healthz") == (200, "ok\n")


async def test_readiness_gives_the_reason() -> None:
    reasons = ["no ring yet"]

    async with serving(lambda: reasons[-1]) as server:
        before = await get(server, "/readyz")
        reasons.append("")
        after = await get(server, "/readyz?verbose")

    assert before == (503, "no ring yet\n")
    assert after == (200, "ok\n")


async def test_head_gives_no_body() -> None:
    async with serving() as server:
        answer = await exchange(server, b"HEAD /healthz HTTP/1.1\r\nHost: x\r\n\r\n")

    assert answer.startswith(b"HTTP/1.1 200 OK\r\n")
    assert answer.endswith(b"Content-Length: 3\r\nConnection: close\r\n\r\n")


@pytest.mark.parametrize(
    ("request_text", "status"),
    [
        (b"GET /other HTTP/1.1\r\nHost: x\r\n\r\n", 404),
        (b"POST /healthz HTTP/1.1\r\nHost: x\r\n\r\n", 405),
        (b"\xff\xfe\r\n\r\n", 400),
    ],
)
async def test_other_requests_are_refused(request_text: bytes, status: int) -> None:
    async with serving() as server:
        answer = await exchange(server, request_text)

    assert answer.startswith(b"HTTP/1.1 %d " % status)


async def test_endless_head_is_cut_off() -> None:
    async with serving() as server:
        assert await exchange(server, b"GET / HTTP/1.1\r\n" + b"X: y\r\n" * 4096) == b""


async def test_silent_connection_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weave_runtime.network.http._HEAD_TIMEOUT_S", 0.01)

    async with serving() as server:
        assert await exchange(server, b"GET /healthz") == b""


async def test_probe_is_answered_while_idle_connections_are_held_open() -> None:
    idle: list[asyncio.StreamWriter] = []
    async with serving() as server:
        for _ in range(300):
            idle.append((await asyncio.open_connection("127.0.0.1", server.port))[1])

        answers = [await get(server, "/healthz") for _ in range(20)]

        for writer in idle:
            writer.transport.abort()
    assert answers == [(200, "ok\n")] * 20


async def test_oldest_connection_makes_room_for_a_new_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("weave_runtime.network.http._MAX_CONNECTIONS", 1)
    monkeypatch.setattr("weave_runtime.network.http._HEAD_TIMEOUT_S", 60.0)

    async with serving() as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        answer = await get(server, "/healthz")
        async with asyncio.timeout(10):
            with contextlib.suppress(ConnectionResetError):
                assert await reader.read() == b""
        writer.close()

    assert answer == (200, "ok\n")


async def test_metrics_are_collected_at_each_scrape() -> None:
    from prometheus_client.core import GaugeMetricFamily

    class Numbers:
        value = 0

        def collect(self) -> Iterator[Any]:
            Numbers.value += 1
            yield GaugeMetricFamily("weave_toy_things", "Things there are", value=Numbers.value)

    async with serving(metrics=Numbers) as server:
        status, text = await get(server, "/metrics")
        _, again = await get(server, "/metrics")

    assert status == 200
    assert "# HELP weave_toy_things Things there are" in text
    assert "process_resident_memory_bytes" in text
    assert text.count("weave_toy_things ") == again.count("weave_toy_things ")


async def test_address_in_use_is_named_with_its_option() -> None:
    async with serving() as server:
        address = f"127.0.0.1:{server.port}"

        with pytest.raises(Conflict, match=f"cannot listen on --http-addr {address}: .*in use"):
            await HttpServer(address, ready=str).__aenter__()


@pytest.mark.parametrize("address", ["6784", "localhost:", "localhost:http", "localhost:65536"])
def test_malformed_address_is_named_with_its_option(address: str) -> None:
    with pytest.raises(Invalid, match=f"--http-addr {address}: expected host:port"):
        HttpServer(address, ready=str)


@pytest.mark.parametrize("turns", range(5))
async def test_no_connection_stays_open_that_arrives_while_the_server_stops(turns: int) -> None:
    """asyncio needs several turns of its loop to accept a connection."""
    with socket.socket() as client:
        async with serving() as server:
            client.connect(("127.0.0.1", server.port))
            client.shutdown(socket.SHUT_WR)
            client.setblocking(False)
            for _ in range(turns):
                await asyncio.sleep(0)

        async with asyncio.timeout(5):
            with contextlib.suppress(ConnectionResetError):
                assert await asyncio.get_running_loop().sock_recv(client, 1) == b""


async def test_start_that_is_cancelled_frees_the_port(unused_tcp_port):
    starting = asyncio.create_task(
        HttpServer(f"127.0.0.1:{unused_tcp_port}", ready=str).__aenter__()
    )
    await asyncio.sleep(0)

    starting.cancel()

    with pytest.raises(asyncio.CancelledError):
        await starting
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection("127.0.0.1", unused_tcp_port)
