"""The router reports the version of the entries that its kernel has."""

import asyncio

from services.router.tests.router_world import feature
from weave_model.egress import parse_entries
from weave_router.features.egress.chart_values import Live, Setting
from weave_router.features.egress.feature import Egress
from weave_router.features.egress.keeper import EgressKeeper


async def test_entries_that_the_kernel_refuses_leave_the_node_lagging(world, monkeypatch):
    is_taken = asyncio.Event()

    async def changes():
        yield Setting(parse_entries("shop=192.0.2.10", ()), 8)
        is_taken.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(EgressKeeper, "run", lambda *_: asyncio.Event().wait())
    async with world.router(live=Live(7, changes())) as router:
        egress = feature(router, Egress)
        world.kernel.refuses = lambda _: "no memory"
        following = asyncio.create_task(egress.run(None, None))
        await is_taken.wait()
        assert egress.version_in_force() == 7

        world.kernel.refuses = lambda _: ""
        await router.reconciler.settled()

        assert egress.version_in_force() == 8
        following.cancel()
        await asyncio.wait({following})
