"""The router keeps the ranges of an old network until nothing of it is left."""

from __future__ import annotations

from pathlib import Path

import pytest

from services.router.tests.router_world import World, feature
from weave_model.errors import NotReady
from weave_model.prefix import Prefix
from weave_router.core.errors import RangeOverlap, WeaveNetRuns
from weave_router.core.planner.overlap import HostRoute
from weave_router.features.migration import ranges, removal
from weave_router.features.migration.feature import Migration
from weave_router.kernel.api import OldWeave

OLD = (Prefix.parse("10.244.0.0/16"),)


async def test_start_refuses_ranges_that_overlap(world: World, tmp_path: Path) -> None:
    with pytest.raises(RangeOverlap, match=r"10\.40\.0\.0/16 overlaps"):
        async with world.router(state_dir=tmp_path, migration_from=(Prefix.parse("10.40.0.0/16"),)):
            pass

    assert ranges.load(tmp_path) == ()


async def test_start_refuses_the_port_of_a_weave_net_without_pods(
    world: World, tmp_path: Path
) -> None:
    world.kernel.host.old_weave = OldWeave(devices=("weave",))

    with pytest.raises(WeaveNetRuns, match="WEAVE_BASE_PORT"):
        async with world.router(state_dir=tmp_path, migration_from=OLD):
            pass


async def test_router_is_not_ready_when_old_routes_use_an_uplink(
    world: World, tmp_path: Path
) -> None:
    world.kernel.host.routes.append(HostRoute(Prefix.parse("10.244.2.0/24"), "eth0"))

    async with world.router(state_dir=tmp_path, migration_from=OLD) as router:
        assert "turn the option `direct` on" in router.not_ready()
        assert "eth0" not in world.kernel.found(()).ruleset


async def test_ranges_stay_until_a_removal_leaves_nothing(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise PermissionError

    async with world.router(state_dir=tmp_path, migration_from=OLD):
        pass

    async with world.router(state_dir=tmp_path) as router:
        monkeypatch.setattr(removal, "remove", refuse)
        with pytest.raises(NotReady):
            await feature(router, Migration).finish()
        for left, kept in ((["ipset"], OLD), ([], ())):
            monkeypatch.setattr(removal, "remove", lambda *_, left=left: ([], left))
            await feature(router, Migration).finish()
            await router.reconciler.settled()
            assert ranges.load(tmp_path) == kept
            assert (str(OLD[0]) in world.kernel.found(()).ruleset) is bool(kept)
