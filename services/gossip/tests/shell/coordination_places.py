"""Back-ends of Coordination for tests, and their outages."""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path

import pytest

from weave_gossip.coordination.file import FileCoordination
from weave_gossip.coordination.redis import RedisCoordination
from weave_gossip.kubernetes.configmap import ConfigMapCoordination
from weave_kubernetes.testing.api_server import FakeApiServer
from weave_runtime.rpc.coordination import Coordination, Entry
from weave_runtime.rpc.watch import Synced, Upsert

# Longer than the retries of any back-end on a busy machine.
PATIENCE_S = 30


# How two peers open the same store.
OpenShared = Callable[[], Coordination]


class RedisServer:
    """A real Redis on a unix socket. It keeps all answered writes over a restart."""

    def __init__(self, folder: Path, *options: str) -> None:
        self.path = folder / "redis.sock"
        self._command = ["redis-server", "--port", "0", "--unixsocket", str(self.path)]
        self._command += ["--dir", str(folder), "--save", "", *options]
        self._process: subprocess.Popen[str] | None = None

    def start(self) -> None:
        self._process = subprocess.Popen(self._command, stdout=subprocess.PIPE, text=True)
        assert self._process.stdout is not None
        started = any("ready to accept" in line.lower() for line in self._process.stdout)
        assert started, "redis-server did not start"

    def stop(self) -> None:
        assert self._process is not None
        self._process.kill()
        self._process.communicate()


@contextlib.contextmanager
def running_redis(*options: str) -> Iterator[RedisServer]:
    with tempfile.TemporaryDirectory(prefix="weave-") as folder:
        server = RedisServer(Path(folder), *options)
        server.start()
        try:
            yield server
        finally:
            server.stop()


@pytest.fixture(scope="module")
def redis_server() -> Iterator[RedisServer]:
    """One Redis for this module. A test that stops it starts it again."""
    with running_redis("--appendonly", "yes", "--appendfsync", "always") as server:
        yield server


@pytest.fixture
async def api_server(tmp_path: Path) -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer(tmp_path).running() as running:
        yield running


@pytest.fixture(params=["file", "redis", "configmap"])
async def open_shared(
    request: pytest.FixtureRequest, tmp_path: Path, api_server: FakeApiServer
) -> AsyncIterator[Callable[[], Awaitable[Coordination]]]:
    opened: list[Coordination] = []
    followers: list[asyncio.Task[None]] = []

    def make() -> Coordination:
        if request.param == "file":
            return FileCoordination(tmp_path / "coordination.json", poll_s=0.01)
        if request.param == "configmap":
            return ConfigMapCoordination(api_server.client(), "kube-system", "weave-net")
        server = request.getfixturevalue("redis_server")
        return RedisCoordination(f"unix://{server.path}", cluster_id=request.node.name)

    async def open_one() -> Coordination:
        coordination = make()
        opened.append(coordination)
        followers.append(asyncio.ensure_future(coordination.follow()))
        return coordination

    yield open_one
    for follower in followers:
        follower.cancel()
    await asyncio.wait(followers)
    for coordination in opened:
        await coordination.close()


@pytest.fixture
def outage(
    request: pytest.FixtureRequest, tmp_path: Path, api_server: FakeApiServer
) -> Callable[[], contextlib.AbstractContextManager[None]]:
    """`with outage():` makes the store of `open_shared` unavailable."""
    kind = request.node.callspec.params["open_shared"]

    @contextlib.contextmanager
    def file_is_away() -> Iterator[None]:
        path, aside = tmp_path / "coordination.json", tmp_path / "aside"
        path.rename(aside)
        # Before a file system is mounted, the folder below it is visible.
        path.mkdir()
        yield
        path.rmdir()
        aside.rename(path)

    @contextlib.contextmanager
    def redis_is_away() -> Iterator[None]:
        server: RedisServer = request.getfixturevalue("redis_server")
        server.stop()
        yield
        server.start()

    @contextlib.contextmanager
    def api_server_is_away() -> Iterator[None]:
        api_server.is_away = True
        api_server.cut()
        yield
        api_server.is_away = False

    return {"file": file_is_away, "redis": redis_is_away, "configmap": api_server_is_away}[kind]


async def seen(coordination: Coordination, count: int) -> list[tuple[str, Entry]]:
    """The first `count` entries that a watcher gets."""
    entries: list[tuple[str, Entry]] = []
    async with asyncio.timeout(PATIENCE_S):
        async with contextlib.aclosing(coordination.entries.subscribe()) as events:
            async for event in events:
                if isinstance(event, Upsert):
                    entries.append((event.key, event.item))
                if len(entries) == count and isinstance(event, Synced):
                    return entries
    raise AssertionError("the stream ended")
