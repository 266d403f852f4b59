"""How the executables of other plugins run, with both event loops."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TypeVar

import pytest
import uvloop

from weave_cni_shim.clients.executable import Result, call

T = TypeVar("T")
LOOPS = [asyncio.new_event_loop, uvloop.new_event_loop]

pytestmark = pytest.mark.parametrize("loop", LOOPS, ids=["asyncio", "uvloop"])


def run(loop: Callable[[], asyncio.AbstractEventLoop], main: Callable[[], Awaitable[T]]) -> T:
    async def wrapped() -> T:
        return await main()

    with asyncio.Runner(loop_factory=loop) as runner:
        return runner.run(wrapped())


def script(folder: Path, text: str) -> Path:
    path = folder / "plugin"
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


def test_script_can_open_its_streams_by_name(
    loop: Callable[[], asyncio.AbstractEventLoop], tmp_path: Path
) -> None:
    path = script(tmp_path, "cat /dev/stdin >/dev/stdout\necho $WORD >/dev/stderr\nexit 3")
    request = b"x" * 300_000

    found = run(loop, lambda: call(path, request, {"WORD": "hello", "PATH": "/bin:/usr/bin"}))

    assert found == Result(3, request, b"hello\n")


def test_missing_executable_is_an_error(
    loop: Callable[[], asyncio.AbstractEventLoop], tmp_path: Path
) -> None:
    with pytest.raises(FileNotFoundError):
        run(loop, lambda: call(tmp_path / "missing", b"", {}))


def test_cancelled_call_kills_the_process(
    loop: Callable[[], asyncio.AbstractEventLoop], tmp_path: Path
) -> None:
    path = script(tmp_path, f"echo $$ >{tmp_path}/pid\nexec sleep 60")

    async def main() -> None:
        async with asyncio.timeout(1.0):
            await call(path, b"", {"PATH": "/bin:/usr/bin"})

    with pytest.raises(TimeoutError):
        run(loop, main)
    assert not Path("/proc", (tmp_path / "pid").read_text().strip()).exists()
