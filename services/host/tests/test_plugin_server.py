"""The socket of a plugin answers Docker's calls."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from weave_host import plugin_server
from weave_host.plugin_server import Json
from weave_runtime.testing.waiting import eventually


@pytest.fixture
async def path(tmp_path: Path) -> AsyncIterator[Path]:
    async def count(request: Json) -> Json:
        return {"Letters": len(request["Text"])}

    socket = tmp_path / "p.sock"
    task = asyncio.create_task(plugin_server.serve(socket, {"Count": count, "Activate": {"A": 1}}))
    await eventually(socket.exists)
    await asyncio.sleep(0)
    yield socket
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task


async def call(path: Path, name: str, body: str) -> tuple[int, bytes]:
    reader, writer = await asyncio.open_unix_connection(path)
    with contextlib.closing(writer):
        head = f"POST /{name} HTTP/1.1\r\nHost: \r\nContent-Length: {len(body)}\r\n\r\n"
        writer.write((head + body).encode())
        answer = await reader.read()
    return int(answer.split()[1]), answer.partition(b"\r\n\r\n")[2]


async def test_handler_gets_a_body_of_many_reads(path: Path) -> None:
    body = json.dumps({"Text": "a" * 300_000})

    assert await call(path, "Count", body) == (200, b'{"Letters": 300000}')


@pytest.mark.parametrize(("name", "status"), [("Activate", 200), ("Other", 404), ("Count", 500)])
async def test_call_without_a_body_gets_an_answer(path: Path, name: str, status: int) -> None:
    assert (await call(path, name, ""))[0] == status


async def test_body_above_the_limit_is_refused(path: Path) -> None:
    status, text = await call(path, "Count", "a" * ((8 << 20) + 1))

    assert (status, text) == (400, b"the body has more than 8388608 bytes\n")
