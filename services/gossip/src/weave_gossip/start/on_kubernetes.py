"""These steps do nothing on a plain host.

Each imports the code for Kubernetes only when it needs it, which saves a plain host's memory.
"""

from __future__ import annotations

import contextlib
import os
from contextlib import AsyncExitStack
from dataclasses import replace
from typing import TYPE_CHECKING

from weave_gossip.config import Config
from weave_gossip.start.opening import open_own_store
from weave_gossip.start.peer import machine_of_state
from weave_gossip.state.stored import Loaded
from weave_gossip.state.stored_ranges import last_ranges, used_ranges
from weave_model.errors import StartError
from weave_model.prefix import Prefix
from weave_runtime.lifecycle import preflight
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.rpc.coordination import Coordination
from weave_runtime.store import Store, StoreError

if TYPE_CHECKING:
    from weave_gossip.kubernetes.cluster import Cluster
    from weave_installer.preflight.gate import Preflight
    from weave_installer.ranges.keeper import RangeKeeper


async def await_no_old_release(config: Config) -> None:
    """Waits while this start would be a live upgrade from a release that is too old."""
    if not (config.preflight and preflight.had_agent(config.run_dir)):
        return
    from weave_gossip.start.old_release import OldRelease
    from weave_installer.obstacles import wait_out

    try:
        async with await open_own_store(config) as store:
            old = await OldRelease.find(store)
    except StoreError:
        # Redis may return. A damaged file must not hold the other services back.
        if config.store_url:
            raise
        old = None
    if old:
        await wait_out(config, old.obstacle)
    preflight.end_hold(config.run_dir)


async def await_free_node(config: Config, stack: AsyncExitStack) -> Preflight | None:
    """Waits while another pod network serves this node."""
    if not (config.preflight and config.kube_node):
        return None
    from weave_installer.preflight.gate import Preflight
    from weave_kubernetes.api import ApiClient

    api = ApiClient.in_cluster(os.environ)
    stack.callback(api.close)
    gate = Preflight(api, config)
    await gate.await_free_node()
    if not gate.is_new:
        preflight.let_pass(config.run_dir)
    return gate


async def settle_origin(config: Config, store: Store) -> bool:
    """Sets the state of another cluster aside. Returns whether the store now names the peer."""
    if not config.kube_node:
        return False
    from weave_gossip.kubernetes.origin import Origin
    from weave_kubernetes.api import ApiClient

    with contextlib.closing(ApiClient.in_cluster(os.environ)) as api:
        return await Origin(api, store, config, machine_of_state(config)).settle()


async def find_cluster(
    config: Config, port: int, store: Store, stack: AsyncExitStack
) -> Cluster | None:
    """Reads the Nodes and the UID of the cluster."""
    if not config.kube_node:
        return None
    from weave_gossip.kubernetes.cluster import Cluster
    from weave_kubernetes.api import ApiClient

    api = ApiClient.in_cluster(os.environ)
    stack.callback(api.close)
    return await Cluster.find(api, config, port, store)


def open_ranges(
    config: Config, coordination: Coordination, stack: AsyncExitStack
) -> RangeKeeper | None:
    """Creates the part that keeps the cluster's record of the pod CIDR."""
    if not config.kube_node:
        return None
    from weave_installer.ranges.keeper import RangeKeeper
    from weave_kubernetes.api import ApiClient

    address = os.environ.get("KUBERNETES_SERVICE_HOST", "")
    ranges = RangeKeeper(ApiClient.in_cluster(os.environ), coordination, config, address)
    stack.callback(ranges.close)
    return ranges


async def choose_ranges(
    config: Config, ranges: RangeKeeper, cluster: Cluster, gate: Preflight | None, loaded: Loaded
) -> Config:
    """Returns the options with the pod CIDR. A new node waits while that clashes with its host."""
    used, is_new = used_ranges(loaded), bool(gate and gate.is_new)
    nodes = len(cluster.nodes())
    chosen = await ranges.start(used, last_ranges(loaded), is_new=is_new, nodes=nodes)
    config = _with_ranges(config, chosen)
    if gate and is_new and not used:
        await gate.await_fit(chosen, ranges.services)
    return config


def let_other_services_start(config: Config) -> None:
    """Ends the preflight, for which the other services of the node wait."""
    if config.preflight:
        preflight.let_pass(config.run_dir)


async def egress_addresses(
    config: Config, supervisor: Supervisor, stack: AsyncExitStack
) -> set[bytes]:
    """Returns the fixed egress addresses. The set follows the chart value."""
    addresses = {address.to_bytes() for entry in config.egress for address in entry.addresses}
    if config.live_settings and not config.egress:
        from weave_gossip.kubernetes.egress_setting import EgressSetting
        from weave_kubernetes.api import ApiClient

        api = ApiClient.in_cluster(os.environ)
        stack.callback(api.close)
        setting = EgressSetting(api, config, addresses)
        await setting.follower.start()
        supervisor.start("chart values", setting.follower.run())
    return addresses


def _with_ranges(config: Config, ranges: tuple[Prefix, ...]) -> Config:
    try:
        return replace(config, ipalloc_range=ranges) if config.range_from_cluster else config
    except ValueError as error:
        raise StartError(str(error)) from error
