"""A real router process in a namespace, with exactly its granted privileges."""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
import sys
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import grpc

from tests.kernel.namespaces import Netns
from weave.router.v1 import router_pb2 as pb
from weave.router.v1.router_pb2_grpc import RouterStub
from weave_lab import interpreter
from weave_runtime.rpc.client import connect

if TYPE_CHECKING:
    from weave.router.v1.router_pb2_grpc import RouterAsyncStub

# The capabilities of docs/adr/0004.
ROUTER_UID = 56784
_CAPABILITIES = "-all,+net_admin,+sys_admin"
# The test itself has a time limit, too.
_START_TIMEOUT_S = 300


@dataclass
class RouterProcess:
    """Starts and kills one router, and connects to it."""

    node: Netns
    root: Path
    arguments: tuple[str, ...] = ()
    process: subprocess.Popen[bytes] | None = None

    @property
    def run_dir(self) -> Path:
        """The folder with the sockets of all services."""
        return self.root / "run"

    @property
    def log(self) -> str:
        """The log of all its starts."""
        path = self.root / "router.log"
        return path.read_text() if path.exists() else ""

    def prepare(self) -> None:
        """Creates the folders that exist before services start."""
        for path in (self.run_dir / "router", self.root / "state"):
            path.mkdir(parents=True, exist_ok=True)
            os.chown(path, ROUTER_UID, ROUTER_UID)
        for path in (self.root, self.run_dir):
            path.chmod(0o755)

    def start(self) -> None:
        """Starts the router without waiting."""
        is_closed = bool(interpreter.covers(interpreter.needed_folders()))
        privileges = [
            # The router's user cannot read a checkout below a closed folder such as /root.
            *((sys.executable, "-m", "weave_lab.open_paths") if is_closed else ()),
            "setpriv",
            *(f"--reuid={ROUTER_UID}", f"--regid={ROUTER_UID}", "--clear-groups"),
            *("--no-new-privs", f"--inh-caps={_CAPABILITIES}"),
            *("--ambient-caps=+net_admin,+sys_admin", f"--bounding-set={_CAPABILITIES}", "--"),
        ]
        options = [
            f"--socket-path={self.run_dir / 'router' / 'api.sock'}",
            f"--state-dir={self.root / 'state'}",
            f"--run-dir={self.run_dir}",
            *self.arguments,
        ]
        command = self.node.command(*privileges, sys.executable, "-m", "weave_router", *options)
        with (self.root / "router.log").open("ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self) -> None:
        """Sends SIGKILL, as in a crash."""
        assert self.process is not None
        self.process.kill()
        self.process.wait()

    def stop(self) -> int:
        """Sends SIGTERM and returns the exit status."""
        assert self.process is not None
        self.process.terminate()
        return self.process.wait(20)

    @contextlib.asynccontextmanager
    async def stub(self) -> AsyncIterator[RouterAsyncStub]:
        """A client of the router."""
        async with connect(self.run_dir / "router" / "api.sock") as channel:
            yield RouterStub(channel)

    async def ready(self, stub: RouterAsyncStub) -> pb.GetStatusResponse:
        """Waits until an attach would succeed."""
        reason = ""
        async with asyncio.timeout(_START_TIMEOUT_S):
            while True:
                asked = time.monotonic()
                with contextlib.suppress(grpc.aio.AioRpcError):
                    status = await stub.GetStatus(pb.GetStatusRequest(), wait_for_ready=True)
                    if status.ready:
                        return status
                    reason = status.reason
                assert self.process is not None
                assert self.process.poll() is None, f"router ended: {self.log} {reason}"
                # On a slow machine, frequent questions would delay the router.
                await asyncio.sleep(min(0.02 + 5 * (time.monotonic() - asked), 0.5))
