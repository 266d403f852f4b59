"""Events are read after they have settled: a burst wakes the loop once, and no event is lost."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from weave_router.kernel.event_source import Concern
from weave_router.reconcile.settled import Pace, Settled
from weave_router.testing.sandboxes import FakeEvents
from weave_runtime.testing.waiting import in_virtual_time

SETTLE_S = 0.05


class Crowded(FakeEvents):
    """Each read takes one event. The first reads may fail."""

    def __init__(self, *, failures: int = 0) -> None:
        super().__init__()
        self.left = 0
        self.reads = 0
        self.failures = failures

    def happen(self) -> None:
        self.left += 1
        super().happen()

    def read(self) -> Concern:
        self.reads += 1
        if self.failures:
            self.failures -= 1
            raise RuntimeError("read failed")
        self.left -= 1
        if self.left:
            return Concern.STATE | Concern.MORE
        super().read()
        return Concern.STATE


class World:
    """A source, and what it reported."""

    def __init__(self, source: FakeEvents | None = None, *, reads_on: bool = True) -> None:
        self.source = source or FakeEvents()
        self.told: list[Concern] = []
        self.settled = Settled(self.source, SETTLE_S, self.told.append, reads_on=reads_on)


@contextmanager
def heard() -> Iterator[list[dict[str, Any]]]:
    """Errors that the event loop reports because no task caught them."""
    loop = asyncio.get_running_loop()
    errors: list[dict[str, Any]] = []
    loop.set_exception_handler(lambda _, context: errors.append(context))
    yield errors
    loop.set_exception_handler(None)


@in_virtual_time
async def test_settled_reports_a_burst_once() -> None:
    world = World()
    for _ in range(10):
        world.source.happen()
        await asyncio.sleep(0)
    assert world.told == []

    await asyncio.sleep(3 * SETTLE_S)

    assert world.told == [Concern.STATE]
    world.settled.close()


@in_virtual_time
async def test_settled_calls_on_any_at_the_first_event_and_after_the_last() -> None:
    source, calls = FakeEvents(), list[float]()
    now = asyncio.get_running_loop().time
    settled = Settled(
        source, SETTLE_S, lambda _: None, reads_on=True, on_any=lambda: calls.append(now())
    )

    source.happen()
    await asyncio.sleep(3 * SETTLE_S)

    assert calls == [0, SETTLE_S]
    settled.close()


@in_virtual_time
async def test_settled_reports_events_after_a_burst() -> None:
    world = World()
    for _ in range(3):
        world.source.happen()
        await asyncio.sleep(3 * SETTLE_S)

    assert world.told == [Concern.STATE] * 3
    world.settled.close()


@in_virtual_time
async def test_settled_reports_endless_events_at_intervals() -> None:
    world = World()
    loop = asyncio.get_running_loop()
    begin = loop.time()
    while loop.time() < begin + 10 * SETTLE_S:
        world.source.happen()
        await asyncio.sleep(0.001)

    assert 2 <= len(world.told) <= 10
    world.settled.close()


@in_virtual_time
async def test_settled_reads_the_rest_in_the_next_turn() -> None:
    source = Crowded()
    world = World(source)
    for _ in range(50):
        source.happen()

    await asyncio.sleep(3 * SETTLE_S)

    assert source.left == 0
    assert len(world.told) == 50
    world.settled.close()


@in_virtual_time
async def test_settled_does_not_read_on_when_a_pod_fills_the_source() -> None:
    source = Crowded()
    world = World(source, reads_on=False)
    for _ in range(50):
        source.happen()

    await asyncio.sleep(5 * SETTLE_S)

    assert 1 <= source.reads <= 6
    world.settled.close()


@in_virtual_time
async def test_settled_continues_after_a_failed_read() -> None:
    source = Crowded(failures=1)
    world = World(source)
    source.happen()
    with heard() as errors:
        await asyncio.sleep(5 * SETTLE_S)

    assert [str(error["exception"]) for error in errors] == ["read failed"]
    assert world.told == [Concern.STATE]
    world.settled.close()


@pytest.mark.parametrize("happens", [False, True])
@in_virtual_time
async def test_settled_reads_nothing_after_close(*, happens: bool) -> None:
    source = Crowded()
    world = World(source)
    if happens:
        source.happen()
        await asyncio.sleep(SETTLE_S / 5)

    with heard() as errors:
        world.settled.close()
        await asyncio.sleep(3 * SETTLE_S)

    assert (source.reads, world.told, errors) == (0, [], [])


def test_pace_grows_while_events_come_without_a_break() -> None:
    pace = Pace(0.2, 10.0)

    waits = [pace.after(0.1) for _ in range(20)]

    assert waits[:5] == [0.2] * 5
    assert waits == sorted(waits)
    assert waits[-1] == 10.0


def test_pace_is_short_again_after_a_break() -> None:
    pace = Pace(0.2, 10.0)
    for _ in range(20):
        pace.after(0.1)

    assert pace.after(5.0) == 10.0
    assert pace.after(11.0) == 0.2
