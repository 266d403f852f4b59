"""What npc knows of a cluster, without a kernel."""

import asyncio
import contextlib
import random

from weave_npc.config import Config
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.pods.driver import PodDriver
from weave_npc.service.cluster import Cluster
from weave_runtime.store import open_store
from weave_runtime.tasks.cancelling import cancel_until_done


class Known:
    """The world of the node n1."""

    def __init__(self, api, store, config, on_change):
        enforcement, rng = Enforcement(), random.Random(1)
        self.enforcement, self.world = enforcement, enforcement.world
        self.pods = PodDriver(config, api, store, enforcement, set, lambda: on_change(self), rng)
        self.cluster = Cluster(api, enforcement, self.pods, rng, config)


@contextlib.asynccontextmanager
async def running(server, folder, on_change=lambda _: None, **options):
    config = Config(kube_node="n1", run_dir=folder, state_dir=folder / "state", **options)
    async with await open_store("", config.state_dir, owner="npc") as store:
        known = Known(server.client(), store, config, on_change)
        cluster, pods = known.cluster, known.pods
        work = cluster.follow(), pods.run(cluster.has_nodes)
        tasks = list(map(asyncio.create_task, work))
        try:
            async with asyncio.timeout(15):
                await cluster.synced()
                await pods.synced()
            yield known
        finally:
            await cancel_until_done(*tasks)
            await pods.close()
        assert all(task.cancelled() for task in tasks)
