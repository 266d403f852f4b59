"""The router reports the version of the entries that its kernel has."""

import asyncio

from weave_model.egress import parse_entries
from weave_router.features.egress.chart_values import Setting
from weave_router.features.egress.keeper import Egress


async def test_entries_that_the_kernel_refuses_leave_the_node_lagging(world, monkeypatch):
    is_taken = asyncio.Event()

    async def changes():
        yield Setting(parse_entries("shop=192.0.2.10", ()), 8)
        is_taken.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(Egress, "run", lambda *_: asyncio.Event().wait())
    async with world.router() as router:
        router.settings_version = 7
        world.kernel.refuses = lambda _: "no memory"
        following = asyncio.create_task(router.follow_egress(None, changes()))
        await is_taken.wait()
        assert router.settings_in_force() == 7

        world.kernel.refuses = lambda _: ""
        await router.reconciler.settled()

        assert router.settings_in_force() == 8
        following.cancel()
        await asyncio.wait({following})
