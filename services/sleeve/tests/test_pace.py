"""When the loop looks for packets instead of sleeping (packets/pace.h). Times are in us."""

from __future__ import annotations

import ctypes
from collections.abc import Iterable

import pytest

from services.sleeve.tests.library import LIBRARY

LOOK = 100


def looks(gaps: Iterable[int], *, is_busy: bool = False) -> list[bool]:
    """Whether the loop looks in each gap between packets. `is_busy`: a look loses the processor."""
    library = ctypes.CDLL(str(LIBRARY))
    library.pace_is_quick.restype = ctypes.c_bool
    pace = (ctypes.c_int64 * 2)()
    found = []
    for gap in gaps:
        found.append(library.pace_is_quick(pace))
        looked = 0 if not found[-1] else 3000 if is_busy else min(gap, LOOK)
        if looked:
            library.pace_looked(pace, ctypes.c_int64(looked * 1000), gap <= looked)
        if gap > looked:
            library.pace_slept(pace, ctypes.c_int64((gap - looked) * 1000))
    return found


def test_loop_looks_when_packets_follow_closely() -> None:
    assert all(looks([50] * 100)[20:])


@pytest.mark.parametrize("gaps", [[2000], [50, 2000], [50] * 8 + [2000]])
def test_loop_never_looks_when_packets_are_rare(gaps: list[int]) -> None:
    assert not any(looks(gaps * 100))


def test_loop_stops_to_look_after_a_pause() -> None:
    assert looks([50] * 100 + [5000, 50])[-2:] == [True, False]


def test_loop_looks_seldom_when_it_finds_nothing() -> None:
    assert sum(looks([300] * 1000)) <= 125


def test_loop_looks_seldom_when_other_programs_need_the_processor() -> None:
    assert sum(looks([50] * 1000, is_busy=True)) <= 4


def test_loop_stops_to_look_after_junk() -> None:
    library = ctypes.CDLL(str(LIBRARY))
    library.pace_is_quick.restype = ctypes.c_bool
    pace = (ctypes.c_int64 * 2)()
    while not library.pace_is_quick(pace):
        library.pace_slept(pace, ctypes.c_int64(50_000))

    library.pace_wasted(pace)

    assert not library.pace_is_quick(pace)


def test_backlog_begins_with_a_large_turn_and_ends_by_itself() -> None:
    carried = ctypes.CDLL(str(LIBRARY)).pace_carried
    carried.restype = ctypes.c_bool
    pace = (ctypes.c_int64 * 2)()
    turns = {0: 65_000, 100: 200_000, 5000: 100, 5100: 0}

    found = [carried(pace, size, ctypes.c_int64(at * 1000)) for at, size in turns.items()]

    assert found == [False, True, True, False]


@pytest.mark.parametrize(
    ("turns", "is_light"),
    [([80] * 100, True), ([0] * 100, False), ([80] * 100 + [65_000, 80, 80], False)],
    ids=["requests", "no packets", "a stream with its acknowledgements"],
)
def test_traffic_is_light_after_many_small_turns(turns: list[int], is_light: bool) -> None:
    library = ctypes.CDLL(str(LIBRARY))
    library.pace_is_light.restype = ctypes.c_bool
    pace = (ctypes.c_int64 * 2)()

    for size in turns:
        library.pace_carried(pace, size, ctypes.c_int64(0))

    assert library.pace_is_light(pace) == is_light
