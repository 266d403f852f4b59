"""An allocation from free space runs no code of the takeover."""

from __future__ import annotations

import sys
from types import FrameType

import pytest

from tests.sim_ipam.clusters import cluster, dead
from tests.sim_ipam.world import address_of

pytestmark = pytest.mark.sim

TAKEOVER = tuple(f"weave_ipam.core.{each}" for each in ("takeover", "ring.lives", "ring.own_life"))


def test_warm_allocation_runs_no_takeover_even_after_one() -> None:
    world = cluster("10.0.0.0/24", 1, 2)
    dead(world, 2)
    world.reclaim(1, 2)
    world.allocate(1, "warm")
    world.run(60.0)
    modules: set[str] = set()

    def note(frame: FrameType, *_: object) -> None:
        modules.add(frame.f_globals["__name__"])

    sys.setprofile(note)
    try:
        call = world.allocate(1, "next")
        world.run(0.0)
    finally:
        sys.setprofile(None)

    assert address_of(call)
    assert "weave_ipam.core.requests.queue" in modules
    assert [name for name in modules if name.startswith(TAKEOVER)] == []
