"""Connections of released addresses end next to the DEL, and before another
pod's connections begin."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
from collections.abc import AsyncIterator, Collection
from dataclasses import dataclass, field

import pytest

from weave_model.prefix import Prefix
from weave_router.attach import sweeper as module
from weave_router.attach.sweeper import Sweeper
from weave_router.core.rules.connections import Connection
from weave_router.testing.tracking import FakeTracking
from weave_runtime.testing.waiting import eventually

POD, OTHER_POD = Prefix.parse("10.32.0.2"), Prefix.parse("10.32.0.3")
PEER = Prefix.parse("192.0.2.1")
OURS = Connection(POD, PEER, PEER, POD)
OTHERS = Connection(OTHER_POD, PEER, PEER, OTHER_POD)


@dataclass
class SlowTracking(FakeTracking):
    """Counts each reading of the table. None ends while `gate` is closed."""

    sweeps: list[frozenset[Prefix]] = field(default_factory=list)
    gate: threading.Event = field(default_factory=threading.Event)

    def remove(self, addresses: Collection[Prefix]) -> int:
        self.sweeps.append(frozenset(addresses))
        assert self.gate.wait(5)
        return super().remove(addresses)


@pytest.fixture
def tracking() -> SlowTracking:
    tracking = SlowTracking({OURS, OTHERS})
    tracking.gate.set()
    return tracking


@contextlib.asynccontextmanager
async def running(tracking: SlowTracking) -> AsyncIterator[Sweeper]:
    """A running sweeper. At the end it is closed like in the router."""
    sweeper = Sweeper(tracking)
    task = asyncio.create_task(sweeper.run())
    try:
        yield sweeper
    finally:
        tracking.gate.set()
        await sweeper.close()
        task.cancel()
        await asyncio.wait([task])


async def test_sweeper_ends_connections_of_a_released_address(
    tracking: SlowTracking, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "GATHER_S", 0.0)

    async with running(tracking) as sweeper:
        sweeper.release([POD])
        await eventually(lambda: tracking.sweeps)
        await sweeper.settled([POD])

        assert tracking.connections == {OTHERS}


async def test_sweeper_reads_the_table_once_for_several_addresses(
    tracking: SlowTracking,
) -> None:
    async with running(tracking) as sweeper:
        sweeper.release([POD])
        sweeper.release([OTHER_POD])
        await sweeper.settled([OTHER_POD])

    assert tracking.sweeps == [{POD, OTHER_POD}]


async def test_settled_sweeps_at_once_when_an_address_is_needed(tracking: SlowTracking) -> None:
    tracking.gate.clear()
    async with running(tracking) as sweeper:
        sweeper.release([POD])
        waits = asyncio.create_task(sweeper.settled([POD]))
        await eventually(lambda: tracking.sweeps)

        async with asyncio.timeout(5):
            await sweeper.settled([OTHER_POD])

        assert not waits.done()
        assert OURS in tracking.connections


async def test_sweeper_repeats_a_sweep_when_an_address_is_released_during_it(
    tracking: SlowTracking,
) -> None:
    """The first sweep may have read the table before the next pod opened its connections."""
    tracking.gate.clear()
    async with running(tracking) as sweeper:
        sweeper.release([POD])
        first = asyncio.create_task(sweeper.settled([POD]))
        await eventually(lambda: tracking.sweeps)
        sweeper.release([POD])
        tracking.gate.set()
        await first
        await sweeper.settled([POD])

    assert tracking.sweeps == [{POD}, {POD}]


async def test_close_sweeps_the_remaining_addresses(tracking: SlowTracking) -> None:
    async with running(tracking) as sweeper:
        sweeper.release([POD])

    assert tracking.connections == {OTHERS}


async def test_close_waits_for_a_sweep_in_progress(tracking: SlowTracking) -> None:
    tracking.gate.clear()
    sweeper = Sweeper(tracking)
    sweeper.release([POD])
    task = asyncio.create_task(sweeper.run())
    settled = asyncio.create_task(sweeper.settled([POD]))
    await eventually(lambda: tracking.sweeps)

    task.cancel()
    await asyncio.wait([task])
    tracking.gate.set()
    await sweeper.close()

    assert settled.done()
    assert tracking.connections == {OTHERS}


async def test_sweeper_logs_a_failure_once_and_delays_no_caller(
    tracking: SlowTracking, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.WARNING)
    tracking.failure = "Operation not permitted"
    async with running(tracking) as sweeper:
        for _ in range(3):
            sweeper.release([POD])
            await sweeper.settled([POD])
        assert [text.partition(": ")[2] for text in caplog.messages] == ["Operation not permitted"]

        tracking.failure = ""
        sweeper.release([POD])
        await sweeper.settled([POD])
        tracking.failure = "Invalid argument"
        sweeper.release([POD])
        await sweeper.settled([POD])

    assert [text.partition(": ")[2] for text in caplog.messages][1:] == ["Invalid argument"]
