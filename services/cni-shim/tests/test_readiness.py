"""STATUS and the probes report whether an ADD would succeed."""

from __future__ import annotations

import asyncio

import pytest

from weave_cni_shim.host.install import Conflist
from weave_cni_shim.readiness.needs import Needs
from weave_cni_shim.readiness.readiness import PERIODS_PER_QUESTION, Readiness
from weave_cni_shim.readiness.readiness_log import START_S
from weave_cni_shim.testing.readiness import Services, conflist, readiness, running, services
from weave_runtime.testing.waiting import eventually

__all__ = ["conflist", "readiness", "services"]


async def test_node_stays_ready_during_a_planned_restart(
    services: Services, readiness: Readiness, conflist: Conflist
) -> None:
    services.reason = ""
    await services.judged(readiness)
    readiness.await_services(60.0)

    services.error = "ipam does not answer"
    await services.judged(readiness)
    services.now += 59.0
    await services.judged(readiness)
    status, is_there = await readiness.lasting_reasons(), conflist.path.exists()
    services.now += 1.0
    await services.judged(readiness)

    assert (status, is_there) == ([], True)
    # The probe of the container shows it nevertheless, so a faulty update stops.
    assert readiness.last == ["ipam does not answer"]
    assert await readiness.lasting_reasons() == ["ipam does not answer"]


async def test_status_waits_for_a_service_that_restarts(
    services: Services, readiness: Readiness
) -> None:
    services.reason = ""
    await eventually(lambda: not readiness.last)
    services.now += 100.0
    services.error = "npc does not answer"

    answer = asyncio.create_task(readiness.lasting_reasons())
    await services.judged(readiness)
    services.now += 2.9
    await services.judged(readiness)
    was_answered = answer.done()
    services.error = ""

    assert await answer == []
    assert not was_answered


async def test_check_of_the_host_hides_no_failure_of_a_service(
    services: Services, conflist: Conflist, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the services seem to have restarted, and STATUS waits for them again."""
    monkeypatch.setattr("weave_cni_shim.readiness.readiness.PERIOD_READY_S", 0.001)
    monkeypatch.setattr("weave_cni_shim.readiness.readiness.PERIODS_PER_QUESTION", 1_000_000)
    checks = 0

    async def host() -> str:
        nonlocal checks
        checks += 1
        return ""

    services.reason = ""
    made = Readiness(Needs([services.why_not_ready], local=[host]), conflist)
    async with running(made):
        await eventually(lambda: not made.last and checks > 2)
        services.error = "npc does not answer"

        found = await made.reasons()
        before = checks
        await eventually(lambda: checks > before + 2)
        last = made.last

    assert last == found == ["npc does not answer"]


async def test_status_fails_when_a_service_stays_away(
    services: Services, readiness: Readiness
) -> None:
    services.reason = ""
    await eventually(lambda: not readiness.last)
    services.error = "npc does not answer"
    answer = asyncio.create_task(readiness.lasting_reasons())
    await eventually(lambda: readiness.last)

    services.now += 3.0

    assert await answer == ["npc does not answer"]
    assert await readiness.lasting_reasons() == ["npc does not answer"]


async def test_on_ready_runs_when_an_add_becomes_possible(
    services: Services, conflist: Conflist
) -> None:
    told: list[bool] = []
    made = Readiness(
        Needs([services.why_not_ready]), conflist, on_ready=lambda: told.append(not made.last)
    )
    services.reason = ""
    async with running(made):
        await services.judged(made)
        await services.judged(made)
        services.reason = "router does not answer"
        await services.judged(made)
        services.reason = ""
        await services.judged(made)

        assert told == [True, True]


async def test_readiness_logs_each_change_once(
    services: Services, readiness: Readiness, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    await services.judged(readiness, times=5)
    services.reason = ""
    await services.judged(readiness, times=5)

    assert caplog.text.count("not ready: ipam: awaiting consensus") == 1
    assert caplog.text.count("ready: ADD succeeds from now on") == 1


async def test_readiness_warns_only_when_a_start_takes_long(
    services: Services, readiness: Readiness, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")

    await services.judged(readiness, times=3)
    levels = [record.levelname for record in caplog.records]
    services.now += START_S
    await services.judged(readiness, times=3)

    assert levels == ["INFO"]
    assert [record.levelname for record in caplog.records] == ["INFO", "WARNING"]


async def test_end_works_when_a_service_stops_at_the_same_time(
    services: Services, conflist: Conflist
) -> None:
    readiness = Readiness(Needs([services.why_not_ready]), conflist)
    task = asyncio.create_task(readiness.run())
    async with asyncio.timeout(5):
        await services.asked.wait()
    for _ in range(20):
        await asyncio.sleep(0)

    readiness.request_check()
    await asyncio.sleep(0)
    task.cancel()
    done, _ = await asyncio.wait({task}, timeout=2)

    assert done == {task}
    assert task.cancelled()


async def test_readiness_checks_the_host_more_often_than_the_services(
    services: Services, conflist: Conflist, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weave_cni_shim.readiness.readiness.PERIOD_READY_S", 0.01)
    services.reason = ""
    asked, looked = 0, 0

    async def ask() -> str:
        nonlocal asked
        asked += 1
        return ""

    async def look() -> str:
        nonlocal looked
        looked += 1
        return ""

    async with running(Readiness(Needs([ask], local=[look]), conflist)):
        await eventually(lambda: looked >= 12)

        assert looked / PERIODS_PER_QUESTION - 1 <= asked <= looked / PERIODS_PER_QUESTION + 1
        conflist.path.unlink()
        await eventually(conflist.path.exists)
