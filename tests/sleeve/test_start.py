"""The script that runs sleeve in its container."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from services.sleeve.tests.library import LIBRARY

SCRIPT = Path(__file__).parents[2] / "images" / "start-sleeve"
PATIENCE_S = 60.0


@pytest.fixture
def router(tmp_path: Path) -> Iterator[socket.socket]:
    """Its socket, which appears after the start of the script."""
    with contextlib.closing(socket.socket(socket.AF_UNIX)) as server:
        server.settimeout(PATIENCE_S)
        server.bind(str(tmp_path / "new.sock"))
        server.listen()
        yield server


@pytest.fixture
def script(tmp_path: Path) -> Iterator[subprocess.Popen[bytes]]:
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    command = [str(SCRIPT), str(tmp_path / "router.sock"), str(LIBRARY)]
    with subprocess.Popen(
        command, env={**os.environ, "PATH": path}, start_new_session=True
    ) as process:
        yield process
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


def caller(router: socket.socket) -> int:
    """The process that asks the router for a device next."""
    link, _ = router.accept()
    with link:
        credentials = link.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
    process, _, _ = struct.unpack("3i", credentials)
    return int(process)


@pytest.mark.slow
def test_killed_process_is_started_again_until_the_container_ends(
    tmp_path: Path, router: socket.socket, script: subprocess.Popen[bytes]
) -> None:
    (tmp_path / "new.sock").rename(tmp_path / "router.sock")

    first = caller(router)
    os.kill(first, signal.SIGKILL)
    second = next(found for found in iter(lambda: caller(router), 0) if found != first)
    script.terminate()

    assert second != script.pid
    assert script.wait(PATIENCE_S) == 0


def test_container_ends_while_the_router_asks_for_no_process(
    script: subprocess.Popen[bytes],
) -> None:
    script.terminate()

    assert script.wait(PATIENCE_S) in {0, -signal.SIGTERM}
