"""The host is checked at a first start and watched afterwards."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Collection

import pytest

from services.router.tests.router_world import World
from services.router.tests.worlds import NAMES
from weave_model.prefix import Family, Prefix
from weave_router.core.errors import RangeOverlap, WeaveNetRuns
from weave_router.core.planner.inputs import Peer
from weave_router.core.planner.overlap import HostRoute
from weave_router.core.underlay import Way
from weave_router.kernel.api import OldWeave
from weave_router.kernel.event_source import Concern
from weave_router.reconcile import host
from weave_router.router import Router
from weave_runtime.testing.waiting import eventually

# Fixtures.

OVERLAPPING = HostRoute(Prefix.parse("10.40.0.0/16"), "br-x")
WORDS = "Network 10.32.0.0/12 overlaps with existing route 10.40.0.0/16 on host by br-x"


@pytest.fixture(autouse=True)
def no_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host, "PAUSE_S", 0.0)


def texts(router: Router) -> list[str]:
    return [problem.text for problem in router.node.problems]


async def test_first_start_fails_when_the_range_overlaps_a_route(world: World) -> None:
    world.kernel.host.routes.append(OVERLAPPING)

    with pytest.raises(RangeOverlap, match=WORDS):
        async with world.router():
            pass


async def test_later_start_succeeds_and_reports_the_overlap(world: World) -> None:
    async with world.router():
        pass
    world.kernel.host.routes.append(OVERLAPPING)

    async with world.router() as router:
        assert router.not_ready() == ""
        assert WORDS in texts(router)[0]


async def test_host_reports_an_overlap_while_the_route_exists(world: World) -> None:
    async with world.router() as router:
        world.kernel.host.routes.append(OVERLAPPING)
        router.host.look_again(Concern.OVERLAPS)
        await eventually(lambda: texts(router))
        assert WORDS in texts(router)[0]

        # The kernel reports only the device.
        world.kernel.host.routes.clear()
        router.host.look_again(Concern.UPLINKS)
        await eventually(lambda: not texts(router))


async def test_first_start_fails_when_weave_net_has_pods(world: World) -> None:
    world.kernel.host.old_weave = OldWeave(pods=("vethweplabc1234",))
    before = dict(world.kernel.objects)

    with pytest.raises(WeaveNetRuns, match=r"Weave Net still has pods .*vethweplabc1234"):
        async with world.router():
            pass

    assert world.kernel.objects == before


async def test_host_reports_pods_of_weave_net_while_they_exist(world: World) -> None:
    async with world.router() as router:
        for pods, count in ((("vethweplabc1234",), 1), ((), 0)):
            world.kernel.host.old_weave = OldWeave(pods=pods)
            router.host.look_again(Concern.UPLINKS)
            await eventually(lambda count=count: len(texts(router)) == count)  # type: ignore[misc]


async def test_first_start_removes_devices_of_weave_net(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    world.kernel.host.old_weave = OldWeave(devices=("vethwe-bridge",))

    async with contextlib.AsyncExitStack() as stack:
        await stack.enter_async_context(world.router())

    assert "removing a device that Weave Net left: vethwe-bridge" in caplog.text


async def test_host_looks_up_the_way_to_new_peers_once(world: World) -> None:
    """A ring that changes all the time causes no lookups."""
    looks: list[int] = []
    ways = world.kernel.ways

    def counted(destinations: Collection[Prefix]) -> frozenset[Way]:
        looks.append(len(destinations))
        return ways(destinations)

    async with world.router() as router:
        await eventually(lambda: not router.host._wake.is_set())
        world.kernel.ways = counted  # type: ignore[method-assign]
        for _ in range(3):
            router.node.on_change()
            await router.reconciler.settled()
        assert looks == []

        far = Prefix.parse("10.77.0.2")
        world.kernel.host.ways[far] = [Way(Family.IPV4, "eth1", 1400)]
        router.node.mesh.learn_peers([*(router.node.mesh.peers or ()), Peer(NAMES[2], (far,))])
        router.node.on_change()
        await eventually(lambda: router.node.mtu == 1350)
