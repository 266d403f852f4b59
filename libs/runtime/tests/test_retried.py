"""Work that fails is reported, and ends nothing."""

import asyncio

import pytest

from weave_runtime.tasks import retried
from weave_runtime.tasks.retried import Retried, failures


def test_retried_tells_a_failure_once_and_its_end() -> None:
    told: list[str] = []
    check = Retried("count", told.append)

    for divisor in (1, 0, 0, 1):
        with check.attempt():
            _ = 1 / divisor

    assert told == ["cannot count: division by zero", ""]


def test_retried_can_be_cancelled() -> None:
    with pytest.raises(asyncio.CancelledError), Retried("count").attempt():
        raise asyncio.CancelledError


@pytest.mark.parametrize(
    ("tries", "patience_s", "expected"),
    [(1, 0, []), (5, 3600, []), (2, 0, ["cannot write: 100% full"])],
)
def test_failures_has_only_work_that_keeps_failing(
    monkeypatch: pytest.MonkeyPatch, tries: int, patience_s: float, expected: list[str]
) -> None:
    monkeypatch.setattr(retried, "PATIENCE_S", patience_s)
    work = Retried("write")

    for _ in range(tries):
        work.failed(OSError("100% full"))

    assert failures() == expected


@pytest.mark.usefixtures("no_patience")
def test_failure_ends_with_a_success_or_with_the_work() -> None:
    with Retried("read") as reading, Retried("write") as writing:
        reading.failed("no", is_lasting=True)
        writing.failed("no", is_lasting=True)

        reading.succeeded()

        assert failures() == ["cannot write: no"]
    assert failures() == []


@pytest.mark.usefixtures("no_patience")
@pytest.mark.parametrize("lapses", [False, True])
def test_only_work_that_lapses_loses_an_old_failure(monkeypatch, lapses):
    work = Retried("send", lapses=lapses)
    work.failed("refused")
    work.failed("refused")
    assert failures() == ["cannot send: refused"]

    monkeypatch.setattr(retried, "LAPSE_S", 0)

    assert bool(failures()) is not lapses


@pytest.mark.usefixtures("no_patience")
def test_work_that_lapses_is_reported_although_its_tries_are_far_apart(monkeypatch):
    work = Retried("send", lapses=True)

    with monkeypatch.context() as much_later:
        much_later.setattr(retried, "LAPSE_S", 0)
        work.failed("refused")
        work.failed("refused")

    assert failures() == ["cannot send: refused"]
