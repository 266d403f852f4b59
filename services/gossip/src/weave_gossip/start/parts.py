"""These steps create the core with its driver, and the network below them."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from weave_gossip.codec.greeting import Greeting
from weave_gossip.config import Config
from weave_gossip.core.facts import PeerFacts
from weave_gossip.driver.driver import Driver
from weave_gossip.driver.local_effects import LocalEffects
from weave_gossip.driver.views import Views
from weave_gossip.network.tcp_network import TcpNetwork, find_member
from weave_gossip.network.tcp_path.paths import TcpPaths
from weave_gossip.network.underlay import Underlay
from weave_gossip.start.on_kubernetes import egress_addresses
from weave_gossip.start.peer import Identity, make_facts, make_mesh
from weave_gossip.state.signing import Ed25519Signer
from weave_gossip.state.stored import SeenDocuments
from weave_gossip.state.stored_ranges import widened
from weave_model.target import Target
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.store import Store

if TYPE_CHECKING:
    from weave_gossip.kubernetes.cluster import Cluster


@dataclass(frozen=True, slots=True)
class Core:
    """The driver, which owns the core, and the parts that were made for it."""

    driver: Driver
    views: Views
    seen: SeenDocuments
    underlay: Underlay
    facts: PeerFacts
    signer: Ed25519Signer


async def make_core(
    config: Config,
    identity: Identity,
    targets: list[Target],
    store: Store,
    cluster: Cluster | None,
    supervisor: Supervisor,
    stack: AsyncExitStack,
) -> Core:
    """Creates the core from the stored state. Its driver does not run yet."""
    loaded = identity.loaded
    views = Views(is_protected=config.is_protected)
    seen = SeenDocuments(store, loaded.name)
    stack.push_async_callback(seen.flush)
    avoided = await egress_addresses(config, supervisor, stack)
    underlay = Underlay(
        cluster.underlay_addresses if cluster else lambda: config.underlay_address,
        targets,
        avoided=avoided,
    )
    facts = make_facts(
        config, identity.settings, underlay.find(), widened(loaded, config.ipalloc_range)
    )
    facts = replace(facts, cluster_uid=cluster.uid() if cluster else "")
    signer = Ed25519Signer(loaded.key, is_new=loaded.is_key_new)
    mesh = make_mesh(config, loaded, facts, targets, signer)
    driver = Driver(mesh, store, LocalEffects(views, seen, asyncio.get_running_loop().time))
    stack.push_async_callback(driver.close)
    return Core(driver, views, seen, underlay, facts, signer)


def make_network(
    config: Config, identity: Identity, core: Core, cluster: Cluster | None, stack: AsyncExitStack
) -> TcpNetwork:
    """Creates the part that has the links and the TCP paths."""
    greeting = Greeting(
        cluster_id=config.cluster_id,
        key_ids=tuple(identity.contexts),
        secret_optional=config.password_optional,
        software_version=identity.settings.version,
    )
    tcp_paths = TcpPaths(partial(find_member, core.driver))
    stack.push_async_callback(tcp_paths.close)
    network = TcpNetwork(
        core.driver,
        greeting,
        identity.contexts,
        identity.settings.port,
        core.signer,
        tcp_paths,
        core.views,
        cluster.uid if cluster else str,
    )
    stack.push_async_callback(network.shut_down)
    return network
