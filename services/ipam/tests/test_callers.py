"""Each caller gets its result. If a caller has left, its allocation is undone."""

import asyncio

import pytest

from weave_ipam.core.values.effects import RequestId
from weave_ipam.core.values.results import Primed
from weave_ipam.driver import callers as module
from weave_ipam.driver.callers import Callers
from weave_ipam.errors import Overloaded
from weave_ipam.testing.cluster import pod_key
from weave_model.errors import Invalid

KEY = pod_key("a")


def submitted(callers: Callers, generation_before: int = 0) -> RequestId:
    request, _ = callers.open(KEY)
    assert callers.submit(request, generation_before)
    return request


async def test_unanswered_allocation_is_undone() -> None:
    callers = Callers()

    assert callers.end(submitted(callers), told=False) == KEY


async def test_answered_allocation_stays() -> None:
    callers = Callers()

    assert callers.end(submitted(callers), told=True) is None


async def test_earlier_addresses_stay() -> None:
    callers = Callers()

    assert callers.end(submitted(callers, 7), told=False) is None


async def test_the_last_of_several_calls_decides() -> None:
    callers = Callers()
    first, second = submitted(callers), submitted(callers, 7)

    assert callers.end(first, told=False) is None
    assert callers.end(second, told=False) == KEY


async def test_one_answered_call_keeps_the_shared_allocation() -> None:
    callers = Callers()
    first, second = submitted(callers), submitted(callers)

    assert callers.end(first, told=True) is None
    assert callers.end(second, told=False) is None


async def test_call_that_ended_before_its_turn_is_skipped() -> None:
    callers = Callers()
    request, future = callers.open(KEY)
    future.cancel()

    assert not callers.submit(request, 0)
    assert callers.end(request, told=False) is None
    assert len(callers) == 0


async def test_an_answer_reaches_its_caller_once() -> None:
    callers = Callers()
    request, future = callers.open()

    callers.answer(request, Primed())
    callers.answer(request, Invalid("too late"))

    assert await future == Primed()


async def test_an_error_reaches_its_caller() -> None:
    callers = Callers()
    request, future = callers.open()

    callers.answer(request, Invalid("bad subnet"))

    with pytest.raises(Invalid, match="bad subnet"):
        await future


async def test_answer_without_a_caller_is_ignored() -> None:
    Callers().answer(RequestId(7), Primed())


async def test_number_of_callers_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_WAITING", 2)
    callers = Callers()
    callers.open()
    callers.open()

    with pytest.raises(Overloaded, match="2 calls"):
        callers.open()
    await asyncio.sleep(0)
