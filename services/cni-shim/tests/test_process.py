"""The whole process: its files, its sockets, its end. ipam and router are absent or simulated."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import socket
import sys
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from weave_cni_shim.core.frame import Request, encode_request
from weave_cni_shim.testing.exec_socket import read_answer
from weave_cni_shim.testing.host import build
from weave_ipam.testing.service import FakeIpam
from weave_router.testing.service import FakeRouter
from weave_runtime.testing.waiting import eventually

START_S = 20.0


class Daemon:
    """One process of the service with all its paths in one directory."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.conflist = folder / "net.d/10-weave.conflist"
        self.exec_socket = folder / "cni/exec.sock"
        self.process: asyncio.subprocess.Process | None = None

    async def start(self, *extra: str) -> None:
        self.process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "weave_cni_shim"),
            *("--run-dir", str(self.folder), "--state-dir", str(self.folder / "state")),
            *("--socket-path", str(self.folder / "cni/api.sock")),
            *("--exec-socket", str(self.exec_socket)),
            *("--conf-dir", str(self.folder / "net.d"), "--bin-dir", str(self.folder / "bin")),
            *("--executable", str(build()), "--http-addr", "127.0.0.1:0"),
            *extra,
            stderr=asyncio.subprocess.PIPE,
            env={"PATH": os.environ["PATH"]},
        )

    def is_listening(self) -> bool:
        """Whether the socket accepts connections. Its file exists a moment earlier."""
        with socket.socket(socket.AF_UNIX) as client:
            return client.connect_ex(str(self.exec_socket)) == 0

    async def stop(self) -> tuple[int, str]:
        """Exit status and log."""
        assert self.process
        with contextlib.suppress(ProcessLookupError):
            self.process.send_signal(signal.SIGTERM)
        async with asyncio.timeout(START_S):
            _, log = await self.process.communicate()
        return self.process.returncode or 0, log.decode()

    async def call(self, command: str) -> dict[str, Any]:
        """The output of the host executable."""
        reader, writer = await asyncio.open_unix_connection(str(self.exec_socket))
        environ = {"CNI_COMMAND": command, "CNI_PATH": "/x"}
        writer.write(encode_request(Request(environ, b'{"cniVersion":"1.1.0","name":"weave"}')))
        answer = read_answer(await reader.read())
        writer.close()
        return dict(json.loads(answer.stdout or b"{}"))


@pytest.fixture
async def daemon() -> AsyncIterator[Daemon]:
    with tempfile.TemporaryDirectory(prefix="weave-") as folder:
        made = Daemon(Path(folder))
        yield made
        if made.process and made.process.returncode is None:
            made.process.kill()
            await made.process.wait()


@contextlib.asynccontextmanager
async def services(folder: Path) -> AsyncIterator[None]:
    """ipam and router, both ready."""
    ipam = FakeIpam().server(folder / "ipam/api.sock")
    router = FakeRouter().server(folder / "router/api.sock")
    async with ipam, router:
        yield


@pytest.mark.slow
async def test_process_serves_without_other_services_and_reports_them(daemon: Daemon) -> None:
    """docs/adr/0004: no service waits for another one at its start."""
    await daemon.start()
    await eventually(daemon.is_listening)

    status = await daemon.call("STATUS")

    assert status["code"] == 50
    assert status["details"] == "ipam does not answer; router does not answer"
    assert sorted(path.name for path in (daemon.folder / "bin").iterdir()) == [
        *("weave-ipam", "weave-net")
    ]
    assert not daemon.conflist.exists()
    assert (await daemon.stop())[0] == 0


@pytest.mark.slow
async def test_conflist_survives_the_services_and_the_process(daemon: Daemon) -> None:
    (daemon.folder / "bin").mkdir()
    (daemon.folder / "bin/portmap").symlink_to("/usr/lib/cni/portmap")
    await daemon.start("--chain", "portmap,bandwidth", "--mtu", "1400")
    async with services(daemon.folder):
        await eventually(daemon.conflist.exists)
        assert await daemon.call("STATUS") == {}
    assert (await daemon.call("STATUS"))["code"] == 50
    status, _ = await daemon.stop()

    assert status == 0
    assert not daemon.exec_socket.exists()
    plugins = json.loads(daemon.conflist.read_text())["plugins"]
    assert [plugin["type"] for plugin in plugins] == ["weave-net", "portmap"]
    assert plugins[0]["mtu"] == 1400


async def test_node_stays_ready_while_all_services_are_replaced(daemon: Daemon) -> None:
    """An update ends them together, and the new ones need some time to start."""
    await daemon.start()
    async with services(daemon.folder):
        await eventually(daemon.conflist.exists)
        await daemon.stop()
    await daemon.start()
    await eventually(daemon.is_listening)

    assert await daemon.call("STATUS") == {}
    assert daemon.conflist.exists()


@pytest.mark.parametrize(
    ("option", "value", "reason"),
    [
        ("--executable", "/none", "--executable /none cannot be read: No such file or directory"),
        ("--chain", "firewall", 'option chain: flag --chain is "firewall": expected one of'),
        ("--exec-socket", "/dev/null", "/dev/null exists and is not a socket"),
        ("--mtu", "100", 'option mtu: flag --mtu is "100": expected 0, or 576 to 65535'),
        ("--http-addr", "6788", 'option http-addr: flag --http-addr is "6788": expected host:port'),
    ],
)
async def test_process_ends_with_one_line_for_an_unusable_option(
    daemon: Daemon, option: str, value: str, reason: str
) -> None:
    await daemon.start(option, value)
    assert daemon.process

    async with asyncio.timeout(START_S):
        _, log = await daemon.process.communicate()

    assert daemon.process.returncode != 0
    assert reason in log.decode()
    assert "Traceback" not in log.decode()
