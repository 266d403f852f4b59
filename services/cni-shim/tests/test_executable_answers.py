"""The C program passes on the answers of the daemon, and recognises invalid ones."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import struct
import threading
import time
from collections.abc import AsyncIterator, Iterator
from random import Random

import pytest

from weave_cni_shim.core.frame import (
    HEADER_BYTES,
    STDIN_LIMIT,
    Answer,
    encode_answer,
)
from weave_cni_shim.testing.fixtures import host
from weave_cni_shim.testing.host import Host, Outcome, build
from weave_cni_shim.testing.scripted_daemon import CONFIG, Daemon, error_of, received, run, says

__all__ = ["host"]


async def test_s01_s02_executable_passes_on_exit_code_stdout_and_stderr(host: Host) -> None:
    with Daemon(host.socket, says(encode_answer(Answer(7, b"out\0\xff", b"err")))):
        assert await run(host, "ADD") == Outcome(7, b"out\0\xff", b"err")


@pytest.mark.slow
async def test_executable_reads_an_answer_in_pieces(host: Host) -> None:
    answer = encode_answer(Answer(0, b"o" * 100_000, b"e" * 100))

    def reply(connection: socket.socket) -> None:
        received(connection)
        for start in range(20):
            connection.sendall(answer[start : start + 1])
        for start in range(20, len(answer), 9999):
            connection.sendall(answer[start : start + 9999])

    with Daemon(host.socket, reply):
        outcome = await run(host, "ADD")

    assert outcome == Outcome(0, b"o" * 100_000, b"e" * 100)


async def test_executable_reads_the_error_of_a_daemon_that_refuses_its_frame(host: Host) -> None:
    """docs/adr/0003: a daemon of another release answers after the header."""
    refusal = encode_answer(Answer(1, b'{"code":1}'))

    def reply(connection: socket.socket) -> None:
        connection.recv(HEADER_BYTES, socket.MSG_WAITALL)
        connection.sendall(refusal)

    with Daemon(host.socket, reply):
        outcome = await run(host, "ADD", CONFIG.ljust(STDIN_LIMIT))

    assert (outcome.status, outcome.stdout) == (1, b'{"code":1}')


def malformed() -> Iterator[tuple[str, bytes]]:
    good = encode_answer(Answer(0, b"{}", b"x"))
    yield "nothing", b""
    yield "half a header", good[:7]
    yield "header only", good[:HEADER_BYTES]
    yield "cut short", good[:-1]
    yield "another protocol", b"HTTP/1.1 400 Bad Request\r\n\r\n"
    yield "another version", good[:5] + b"\2" + good[6:]
    yield "lengths that overflow", good[:8] + b"\xff" * 8 + good[16:]
    yield "lengths whose sum overflows", good[:8] + b"\x80\0\0\0" * 2 + good[16:]
    yield "one byte over the limit", good[:8] + struct.pack(">II", (1 << 20) + 1, 0)
    yield "zeroes", bytes(4096)
    random = Random(6783)
    for number in range(20):
        size = random.randrange(1, 64)
        yield (
            f"noise {number}",
            b"WVCN\0\1" * (number % 2) + bytes(random.getrandbits(8) for _ in range(size)),
        )


@pytest.mark.slow
@pytest.mark.parametrize("answer", [pytest.param(data, id=name) for name, data in malformed()])
async def test_invalid_answer_counts_as_no_daemon(host: Host, answer: bytes) -> None:
    with Daemon(host.socket, says(answer)):
        added = await run(host, "ADD")
        deleted = await run(host, "DEL")

    assert error_of(added) == (11, "1.0.0")
    assert deleted == Outcome(0, b"", b"")
    assert len(list(host.spool.iterdir())) == 1


@pytest.mark.parametrize("code", [256, 512, 0xFF00])
async def test_impossible_exit_code_is_a_failure(host: Host, code: int) -> None:
    with Daemon(host.socket, says(encode_answer(Answer(code, b"x")))):
        assert (await run(host, "ADD")).status == 1


async def test_daemon_that_dies_at_once_counts_as_no_daemon(host: Host) -> None:
    """The daemon closes without reading, so writing to it fails. SIGPIPE
    must not end the program."""
    with Daemon(host.socket, lambda _connection: None):
        outcome = await run(host, "ADD", CONFIG.ljust(STDIN_LIMIT))

    assert error_of(outcome) == (11, "1.0.0")


async def test_executable_fails_when_stdout_is_closed(host: Host) -> None:
    read_end, write_end = os.pipe()
    os.close(read_end)
    with Daemon(host.socket, says(encode_answer(Answer(0, b"{}")))), os.fdopen(write_end) as closed:
        process = await asyncio.create_subprocess_exec(
            *host.command(),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=closed,
            env={"PATH": os.environ["PATH"], "CNI_COMMAND": "ADD"},
        )
        assert await process.wait() == 1


@contextlib.asynccontextmanager
async def silent_daemon(host: Host) -> AsyncIterator[None]:
    """Accepts connections and never answers."""
    done = threading.Event()

    def hang(_connection: socket.socket) -> None:
        done.wait(20)

    with Daemon(host.socket, hang):
        yield
        done.set()


@pytest.mark.slow
async def test_s42_status_has_a_time_limit_when_the_daemon_hangs() -> None:
    begin = time.monotonic()
    with Host(build()) as host:
        async with silent_daemon(host):
            outcome = await run(host, "STATUS")

    assert error_of(outcome)[0] == 50
    assert 4.0 < time.monotonic() - begin < 10.0
