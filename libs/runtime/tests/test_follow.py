"""The client of a watch: each state is complete, also after an outage of the service."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator, AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from weave.gossip.v1.gossip_pb2 import WatchRequest
from weave_runtime.rpc.client import State, connect, follow
from weave_runtime.rpc.server import Server
from weave_runtime.rpc.watch import Event, Removed, SnapshotStart, Synced, Table, Upsert

START = SnapshotStart()
TOKEN = Synced(b"t")


class Script:
    """A producer that sends one list of events per call, and then ends."""

    def __init__(self, *lives: list[Event[str, int]]) -> None:
        self.lives = list(lives)
        self.tokens: list[bytes] = []
        self.sleeps: list[float] = []
        self.cancelled = 0

    def open(self, request: WatchRequest) -> Script:
        self.tokens.append(request.resume_token)
        return self

    async def __aiter__(self) -> AsyncIterator[Event[str, int]]:
        if not self.lives:
            await asyncio.Event().wait()
        for event in self.lives.pop(0):
            yield event
        raise grpc.aio.AioRpcError(
            grpc.StatusCode.UNAVAILABLE, grpc.aio.Metadata(), grpc.aio.Metadata(), "gone"
        )

    def cancel(self) -> None:
        self.cancelled += 1

    async def sleep(self, seconds: float) -> None:
        self.sleeps.append(seconds)

    def follow(self) -> AsyncGenerator[State[str, int]]:
        return follow("toys", self.open, WatchRequest(), lambda event: event, sleep=self.sleep)


async def states_of(script: Script, count: int) -> list[State[str, int]]:
    async with asyncio.timeout(5), contextlib.aclosing(script.follow()) as states:
        return [await anext(states) for _ in range(count)]


def state(
    items: dict[str, int], changed: set[str] | None = None, removed: set[str] | None = None
) -> State[str, int]:
    return State(items, frozenset(changed or ()), frozenset(removed or ()))


async def test_snapshot_is_one_state() -> None:
    script = Script([START, Upsert("a", 1), Upsert("b", 2), TOKEN])

    assert await states_of(script, 1) == [state({"a": 1, "b": 2}, {"a", "b"})]


async def test_empty_snapshot_is_a_state() -> None:
    assert await states_of(Script([START, TOKEN]), 1) == [state({})]


async def test_changes_up_to_synced_are_one_state() -> None:
    changes: list[Event[str, int]] = [
        Upsert("a", 3),
        Removed("b"),
        Removed("unknown"),
        Upsert("c", 4),
        TOKEN,
    ]
    script = Script([START, Upsert("a", 1), Upsert("b", 2), TOKEN, *changes])

    _, second = await states_of(script, 2)

    assert second == state({"a": 3, "c": 4}, {"a", "c"}, {"b"})


async def test_half_a_snapshot_is_not_delivered() -> None:
    script = Script([START, Upsert("a", 1)], [START, Upsert("b", 2), TOKEN])

    assert await states_of(script, 1) == [state({"b": 2}, {"b"})]


async def test_half_a_change_is_forgotten_with_its_stream() -> None:
    script = Script([START, Upsert("a", 1), TOKEN, Upsert("x", 9)], [Upsert("b", 2), TOKEN])

    _, second = await states_of(script, 2)

    assert second == state({"a": 1, "b": 2}, {"b"})


async def test_resume_token_of_the_last_whole_state_is_handed_back() -> None:
    script = Script([START, Synced(b"1"), Upsert("a", 1), Synced(b"2"), Upsert("b", 1)], [], [])

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(0.05):
            await states_of(script, 3)

    assert script.tokens == [b"", b"2", b"2", b"2"]


async def test_snapshot_of_a_new_producer_shows_the_difference_only() -> None:
    script = Script(
        [START, Upsert("a", 1), Upsert("b", 2), TOKEN],
        [START, Upsert("b", 2), Upsert("c", 3), TOKEN],
    )

    _, second = await states_of(script, 2)

    assert second == state({"b": 2, "c": 3}, {"c"}, {"a"})


async def test_unchanged_state_after_an_outage_is_not_delivered_again() -> None:
    same: list[Event[str, int]] = [START, Upsert("a", 1), TOKEN]
    script = Script(same, same, [START, Upsert("a", 2), TOKEN])

    assert await states_of(script, 2) == [state({"a": 1}, {"a"}), state({"a": 2}, {"a"})]


async def test_delivered_state_does_not_change_later() -> None:
    script = Script([START, Upsert("a", 1), TOKEN, Upsert("a", 2), TOKEN])

    first, _ = await states_of(script, 2)

    assert first.items == {"a": 1}


async def test_waits_grow_to_a_second_and_are_reset_after_a_success() -> None:
    script = Script(*[[]] * 7, [START, TOKEN], [], [START, Upsert("a", 1), TOKEN])

    await states_of(script, 2)

    assert script.sleeps == [0.05, 0.1, 0.2, 0.4, 0.8, 1.0, 1.0, 0.05, 0.1]


async def test_outage_and_its_end_are_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "weave_runtime.rpc.client")
    script = Script([START, TOKEN], [], [], [START, Upsert("a", 1), TOKEN])

    await states_of(script, 2)

    assert [record.message for record in caplog.records] == ["watch lost", "watch resumed"]
    assert vars(caplog.records[0])["reason"] == "gone"


async def test_event_of_a_newer_producer_is_passed_over() -> None:
    script = Script([START, None, TOKEN])  # type: ignore[list-item]

    assert await states_of(script, 1) == [state({})]


async def test_error_of_the_decoder_is_the_consumers() -> None:
    script = Script([START, TOKEN])

    def decode(event: Event[str, int]) -> Event[str, int]:
        raise ValueError("bad item")

    with pytest.raises(ValueError, match="bad item"):
        await anext(follow("toys", script.open, WatchRequest(), decode))
    assert script.cancelled == 1


async def test_closing_ends_the_call() -> None:
    script = Script([START, TOKEN])

    await states_of(script, 1)

    assert script.cancelled == 1


def encode(event: Event[str, int]) -> bytes:
    return repr(event).encode()


def decode_toy(message: bytes) -> Event[str, int]:
    names = {"SnapshotStart": SnapshotStart, "Upsert": Upsert, "Removed": Removed, "Synced": Synced}
    event: Event[str, int] = eval(message, names)
    return event


async def test_state_survives_a_restart_of_the_producer(toy: Any, socket_path: Path) -> None:
    """Table, server, channel and follower work together over a real socket."""

    def life(items: dict[str, int]) -> Server:
        table: Table[str, int] = Table()
        table.replace(items)
        table.complete()

        async def stream(request: bytes, context: Any) -> AsyncIterator[bytes]:
            async for event in table.subscribe(request):
                yield encode(event)

        toy.stream = stream
        server = Server(socket_path, ready=str, grace_s=0)
        server.add(toy.register, toy)
        return server

    async with asyncio.timeout(20), connect(socket_path) as channel:

        def watch(request: WatchRequest) -> Any:
            return toy.watch(channel, request.resume_token, timeout=None)

        states = follow("toys", watch, WatchRequest(), decode_toy)
        first = asyncio.ensure_future(anext(states))
        await asyncio.sleep(0)
        async with life({"a": 1}):
            assert (await first).items == {"a": 1}
        async with life({"a": 1, "b": 2}):
            assert await anext(states) == state({"a": 1, "b": 2}, {"b"})
        await states.aclose()
