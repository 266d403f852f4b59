"""Runs the executables of other plugins."""

from __future__ import annotations

import asyncio
import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import IO, NamedTuple

from weave_runtime.filesystem import memory_files


class Result(NamedTuple):
    """What an executable has returned."""

    status: int
    stdout: bytes
    stderr: bytes


async def call(path: Path, request: bytes, environ: Mapping[str, str]) -> Result:
    """Runs an executable to its end. Raises OSError. A cancelled call kills it.

    The event loop does not start it, because uvloop would give it sockets. A script cannot open
    /dev/stdin or /dev/stderr then.
    """
    process = _start(path, request, environ)
    assert process.stdout is not None
    assert process.stderr is not None
    try:
        stdout, stderr = await asyncio.gather(_read(process.stdout), _read(process.stderr))
        return Result(await asyncio.to_thread(process.wait), stdout, stderr)
    finally:
        if process.returncode is None:
            process.kill()
            asyncio.get_running_loop().run_in_executor(None, process.wait)


def _start(path: Path, request: bytes, environ: Mapping[str, str]) -> subprocess.Popen[bytes]:
    with os.fdopen(memory_files.create("request"), "w+b") as given:
        given.write(request)
        given.seek(0)
        return subprocess.Popen(
            [path], stdin=given, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=environ
        )


async def _read(pipe: IO[bytes]) -> bytes:
    reader = asyncio.StreamReader()
    transport, _ = await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(reader), pipe
    )
    try:
        return await reader.read()
    finally:
        transport.close()
