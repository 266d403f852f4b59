"""Pairs of streams, whole peers, and a clock that counts idle time only."""

from __future__ import annotations

import asyncio
import socket
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from services.gossip.tests.shell.cluster import Node, Wire, make_node
from services.gossip.tests.shell.sides import FakeSide, credentials, peer_name
from weave_gossip.codec.greeting import Greeting
from weave_gossip.network.link.framing import PlainStream
from weave_gossip.network.link.tls import make_contexts
from weave_runtime.testing.clock import IdleClock


@pytest.fixture(scope="session")
def make_side() -> Callable[..., FakeSide]:
    """`make_side(1, "secret", ...)`: a side with the secrets given, current first."""

    def make(number: int, *secrets: str, cluster_id: str = "", **settings: object) -> FakeSide:
        name = str(peer_name(number))
        issued = [credentials(secret, cluster_id, name) for secret in secrets]
        contexts = {each.key_id: make_contexts(each) for each in issued}
        greeting = Greeting(cluster_id=cluster_id, key_ids=tuple(contexts))
        return FakeSide(peer_name(number), greeting, contexts, **settings)  # type: ignore[arg-type]

    return make


StreamPair = tuple[PlainStream, PlainStream]


@pytest.fixture
async def make_streams() -> AsyncIterator[Callable[..., asyncio.Future[StreamPair]]]:
    """`await make_streams()`: two ends of one connection."""
    streams: list[PlainStream] = []

    async def make(send_buffer: int = 0) -> StreamPair:
        ends = socket.socketpair()
        if send_buffer:
            for end in ends:
                end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, send_buffer)
        pair = [PlainStream(*await asyncio.open_connection(sock=end)) for end in ends]
        streams.extend(pair)
        return pair[0], pair[1]

    yield make  # type: ignore[misc]
    for stream in streams:
        stream.abort()
    await asyncio.sleep(0)


@pytest.fixture
async def clock() -> IdleClock:
    return IdleClock(asyncio.get_running_loop())


@pytest.fixture(autouse=True)
async def no_task_is_left() -> AsyncIterator[None]:
    """A task that outlives its test has no owner."""
    yield
    for _ in range(5):
        await asyncio.sleep(0)
    left = {task for task in asyncio.all_tasks() if task is not asyncio.current_task()}
    for task in left:
        task.cancel()
    assert not left, [task.get_name() for task in left]


@pytest.fixture
async def nodes(free_port: Callable[[], int]) -> AsyncIterator[Callable[[int], list[Node]]]:
    """`nodes(3)`: three peers that are not started yet. They stop when the test ends."""
    made: list[Node] = []
    # The names of pytest's tmp_path are too long for the path of a socket.
    with tempfile.TemporaryDirectory(prefix="weave-") as folder:

        def make(count: int) -> list[Node]:
            fresh = [make_node(len(made) + n, Path(folder), free_port()) for n in range(count)]
            made.extend(fresh)
            return fresh

        yield make
        for node in made:
            await node.stop()


@pytest.fixture
async def wires() -> AsyncIterator[Callable[[Node], Awaitable[Wire]]]:
    """`await wires(node)`: a relay to a node that can be cut."""
    opened: list[Wire] = []

    async def lay(node: Node) -> Wire:
        wire = Wire(node.config.port)
        await wire.open()
        opened.append(wire)
        return wire

    yield lay
    for wire in opened:
        await wire.close()
