"""The end of the first search for network managers."""

import asyncio

from weave_router.checks import manager_check
from weave_router.kernel.host import managers
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually


async def test_first_search_ends_although_the_router_has_no_probe_pods(world, monkeypatch):
    monkeypatch.setattr(manager_check, "_PATIENCE_S", 0.0)
    monkeypatch.setattr(managers, "traces", lambda _: managers.Traces([], [], []))
    async with world.router() as router:
        data_path = router.node.data_path
        assert not data_path.probe_ports

        checking = asyncio.create_task(manager_check.ManagerCheck(router.node).run())

        await eventually(lambda: data_path.is_host_examined)
        await cancel_until_done(checking)
