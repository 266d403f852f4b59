"""For tests of services: a real gRPC server on a socket, and a real Redis."""

from __future__ import annotations

import contextlib
import functools
import shutil
import subprocess
import tempfile
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from weave_runtime.rpc.client import connect
from weave_runtime.rpc.server import Server

if TYPE_CHECKING:
    import grpc

S = TypeVar("S")


@contextlib.asynccontextmanager
async def serving(
    register: Callable[[S, Any], None], servicer: S, *, ready: Callable[[], str] = str
) -> AsyncIterator[grpc.aio.Channel]:
    """Serves one servicer on a temporary socket and yields a channel to it."""
    # pytest's tmp_path is too long for the path of a socket.
    with tempfile.TemporaryDirectory(prefix="weave-") as directory:
        server = Server(Path(directory) / "api.sock", ready=ready, grace_s=0)
        server.add(register, servicer)
        async with server, connect(Path(directory) / "api.sock") as channel:
            yield channel


class LocalChannel:
    """A channel whose unary calls run a servicer in the task of the caller, without a socket.

    The order of events is thus the same in each run. A DomainError reaches the caller as it is.
    """

    def __init__(self, servicer: object) -> None:
        self._servicer = servicer

    def unary_unary(self, path: str, **_: object) -> Callable[..., Any]:
        return functools.partial(self.call, path.rpartition("/")[2])

    def unary_stream(self, _path: str, **_: object) -> None:
        """Streams need `serving`."""

    async def call(self, rpc: str, request: Any, **_: object) -> Any:
        return await getattr(self._servicer, rpc)(request, None)


class RedisServer:
    """A redis-server process with its own socket."""

    def __init__(self, directory: Path) -> None:
        if not shutil.which("redis-server"):
            raise FileNotFoundError("redis-server is not installed (Debian: redis-server)")
        self._directory = directory
        self.url = f"unix://{directory}/redis.sock"

    def start(self, **settings: str) -> None:
        """Returns when it answers."""
        settings = {
            "port": "0",
            "unixsocket": f"{self._directory}/redis.sock",
            "dir": str(self._directory),
            "save": "",
            "appendonly": "yes",
            "appendfsync": "always",
        } | settings
        options = [part for name, value in settings.items() for part in (f"--{name}", value)]
        self._process = subprocess.Popen(["redis-server", *options], stdout=subprocess.PIPE)
        assert self._process.stdout
        for line in self._process.stdout:
            if b"ready to accept connections" in line.lower():
                return
        raise AssertionError("redis-server does not start")

    def kill(self) -> None:
        """Kills it, so that it cannot write anything more."""
        self._process.kill()
        self._process.wait()
        assert self._process.stdout
        self._process.stdout.close()

    def ask(self, *words: str) -> str:
        """Sends one command and returns the answer as redis-cli prints it."""
        command = ["redis-cli", "-s", f"{self._directory}/redis.sock", *words]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    def configure(self, setting: str, value: str) -> None:
        """Changes a setting while it runs."""
        assert self.ask("config", "set", setting, value) == "OK"
