"""Stored DELs are carried out in order, one at a time. An ADD waits only for its own."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from weave_cni_shim.attach.spool import Spool
from weave_cni_shim.core.call import Call
from weave_cni_shim.testing.stored_dels import Worker, folder, keep, key, running, spool, worker
from weave_model.errors import NotReady
from weave_runtime.testing.waiting import eventually

__all__ = ["folder", "spool", "worker"]


async def test_spool_applies_dels_in_order(spool: Spool, worker: Worker) -> None:
    await keep(spool, "c1", "c2", "c3")

    async with running(spool, worker):
        await spool.settled(key("c3"))

    assert worker.done == ["c1", "c2", "c3"]
    assert len(spool) == 0


async def test_spool_survives_the_process(folder: Path, worker: Worker) -> None:
    await keep(Spool(folder), "c1")

    successor = Spool(folder)
    async with running(successor, worker):
        await successor.settled(key("c1"))

    assert worker.done == ["c1"]


async def test_settled_waits_for_the_first_pass(spool: Spool, worker: Worker) -> None:
    """docs/adr/0003: the spool is applied before the first request is answered."""
    await keep(spool, "c1")
    waiting = asyncio.create_task(spool.settled(key("c2")))
    for _ in range(5):
        await asyncio.sleep(0)
    assert not waiting.done()

    async with running(spool, worker):
        await waiting

    assert worker.done == ["c1"]


async def test_settled_returns_at_once_for_an_empty_spool(spool: Spool, worker: Worker) -> None:
    async with running(spool, worker):
        await spool.settled(key("c1"))

    assert worker.done == []


async def test_waiting_del_delays_only_adds_of_its_key(spool: Spool, worker: Worker) -> None:
    worker.errors["c1"] = NotReady("router does not answer")
    await keep(spool, "c1", "c2")

    async with running(spool, worker):
        await spool.settled(key("c2"))
        with pytest.raises(NotReady):
            await spool.settled(key("c1"))
        worker.errors.clear()
        await spool.settled(key("c1"))

    assert worker.done == ["c2", "c1"]


async def test_spool_logs_a_waiting_del_once(
    spool: Spool, worker: Worker, caplog: pytest.LogCaptureFixture
) -> None:
    worker.errors["c1"] = NotReady("router does not answer")
    await keep(spool, "c1")

    async with running(spool, worker):
        with pytest.raises(NotReady):
            await spool.settled(key("c1"))

    assert caplog.text.count("a stored DEL must wait: router does not answer") == 1


async def test_try_again_runs_waiting_dels_at_once(folder: Path, worker: Worker) -> None:
    spool = Spool(folder, retry_s=3600.0)
    worker.errors["c1"] = NotReady("router does not answer")
    await keep(spool, "c1", "c2")

    async with running(spool, worker):
        await spool.settled(key("c2"))
        worker.errors.clear()
        spool.try_again()
        await spool.settled(key("c1"))

    assert worker.done == ["c2", "c1"]


async def test_new_dels_do_not_delay_waiting_ones(folder: Path, worker: Worker) -> None:
    spool = Spool(folder, retry_s=0.2, patience_s=3.0)
    worker.errors["c0"] = NotReady("router does not answer")
    await keep(spool, "c0")

    async with running(spool, worker):
        for number in range(1, 10):
            await keep(spool, f"c{number}")
            await spool.settled(key(f"c{number}"))
        worker.errors.clear()
        # Without an event and without an ADD, only the end of the interval can cause this.
        await eventually(lambda: "c0" in worker.done)


async def test_spool_continues_after_an_unexpected_error(
    spool: Spool, worker: Worker, caplog: pytest.LogCaptureFixture
) -> None:
    worker.errors["c1"] = RuntimeError("bug")
    await keep(spool, "c1", "c2")

    async with running(spool, worker):
        await spool.settled(key("c2"))

    assert worker.done == ["c2"]
    assert "RuntimeError: bug" in caplog.text


async def test_slow_dels_at_the_start_delay_others_for_a_limited_time(
    folder: Path,
) -> None:
    """After a reboot there are hundreds, and another IPAM plugin may need 30 s for each."""
    spool = Spool(folder, patience_s=0.05)
    await keep(spool, "c1")
    started = asyncio.Event()

    async def hang(_call: Call) -> None:
        started.set()
        await asyncio.Event().wait()

    task = asyncio.create_task(spool.run(hang))
    await started.wait()
    try:
        await spool.settled(key("c2"))
        with pytest.raises(NotReady):
            await spool.settled(key("c1"))
    finally:
        task.cancel()
        await asyncio.wait({task})
