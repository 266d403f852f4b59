"""Lists the steps of a start, which are in the package `start`, and runs until it must stop."""

from __future__ import annotations

from contextlib import AsyncExitStack

from weave_gossip.config import Config
from weave_gossip.start import on_kubernetes, opening, parts, peer, serving, tasks
from weave_runtime.lifecycle.process import Supervisor


async def run(config: Config, supervisor: Supervisor) -> None:
    """Serves until the supervisor says stop. Raises DomainError if it cannot start."""
    async with AsyncExitStack() as stack:
        await on_kubernetes.await_no_old_release(config)
        gate = await on_kubernetes.await_free_node(config, stack)

        sockets = opening.bind_port(config, stack)
        port = sockets[0].getsockname()[1]
        store = await opening.prepare_store(config, stack)
        is_settled = await on_kubernetes.settle_origin(config, store)
        cluster = await on_kubernetes.find_cluster(config, port, store, stack)
        config = cluster.configured(config) if cluster else config
        loaded = await peer.load(config, store, cluster, is_settled=is_settled)

        coordination = await opening.open_coordination(config, store, stack)
        ranges = on_kubernetes.open_ranges(config, coordination, stack)
        if cluster and ranges:
            config = await on_kubernetes.choose_ranges(config, ranges, cluster, gate, loaded)
        on_kubernetes.let_other_services_start(config)

        identity = await peer.make_identity(config, loaded, port)
        targets = await peer.settle_targets(config, loaded, store)
        core = await parts.make_core(config, identity, targets, store, cluster, supervisor, stack)
        network = parts.make_network(config, identity, core, cluster, stack)

        core.driver.start(network)
        tasks.listen(sockets, core, network, supervisor, stack)
        tasks.follow_addresses(core, network, cluster, supervisor, stack)
        supervisor.start("coordination", coordination.follow())
        supervisor.start("seen documents", core.seen.run())
        if cluster and ranges:
            tasks.follow_cluster(cluster, ranges, core, network, supervisor)
        supervisor.start("first view", tasks.complete_views(core, network, wait=bool(targets)))

        gossip = serving.make_service(config, identity, core, network, cluster)
        serving.start_metrics_port(config, supervisor)
        await serving.serve(config, identity, core, gossip, coordination, cluster, stack)
        await supervisor.stopped()
