"""A failing self-check is reported, and ends nothing."""

import asyncio

import pytest

from weave_runtime.self_check import SelfCheck


def test_self_check_tells_a_failure_once_and_its_end() -> None:
    told: list[str] = []
    check = SelfCheck("count", told.append)

    for divisor in (1, 0, 0, 1):
        with check.attempt():
            _ = 1 / divisor

    assert told == ["cannot count: division by zero", ""]


def test_self_check_can_be_cancelled() -> None:
    with pytest.raises(asyncio.CancelledError), SelfCheck("count").attempt():
        raise asyncio.CancelledError
