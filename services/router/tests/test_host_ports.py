"""Host ports, over a played kernel."""

import asyncio
from dataclasses import replace

from services.router.tests.router_world import POD, WANTED, attach, feature
from weave_model.host_ports import HostPort
from weave_router.core.changes.diff import Remove
from weave_router.features.host_ports import crio, portmap
from weave_router.features.host_ports.feature import HostPorts
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

PUBLISHED = replace(WANTED, host_ports=(HostPort("udp", "", 8080, 80),))


async def test_flows_that_began_without_the_route_to_the_pod_are_ended(world, monkeypatch):
    """The rules have not translated them, and a client that never pauses would keep its entry."""
    swept = []
    for plugin in (portmap, crio):
        monkeypatch.setattr(plugin, "mappings", list)
    monkeypatch.setattr(world.kernel.tracking, "remove_misled", lambda _, f: swept.append(f))
    async with world.router() as router:
        task = asyncio.create_task(feature(router, HostPorts).run(None, None))
        await attach(router, PUBLISHED)
        await eventually(lambda: swept)
        swept.clear()

        world.kernel.apply(
            [Remove(each) for each in world.kernel.found(()).routes if each.destination == POD]
        )
        await router.reconciler.settled()

        try:
            await eventually(lambda: PUBLISHED.forwards in swept)
        finally:
            await cancel_until_done(task)
