"""These steps start the tasks that run until the service stops."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Iterable
from contextlib import AsyncExitStack
from functools import partial
from typing import TYPE_CHECKING

from weave_gossip.core.links.gate import Lane
from weave_gossip.network.address_changes import AddressChanges
from weave_gossip.network.known_hosts import KnownHosts
from weave_gossip.network.link.listener import Listener
from weave_gossip.network.own_addresses import OwnFacts, follow_underlay
from weave_gossip.network.tcp_network import TcpNetwork
from weave_gossip.start.parts import Core
from weave_runtime.lifecycle.process import Supervisor

if TYPE_CHECKING:
    from weave_gossip.kubernetes.cluster import Cluster
    from weave_installer.ranges.keeper import RangeKeeper

# After a start this peer knows old documents of others, or none. Watchers would take them for the
# current state and drop what they hold. So watchers wait for the first link and its documents. They
# do not wait long, because the first peer of a mesh has no link to wait for.
FIRST_LINK_S = 3.0
FIRST_DOCUMENTS_S = 0.5


def listen(
    sockets: Iterable[socket.socket],
    core: Core,
    network: TcpNetwork,
    supervisor: Supervisor,
    stack: AsyncExitStack,
) -> None:
    """Accepts the connections of other peers."""
    driver, now = core.driver, asyncio.get_running_loop().time
    known_hosts = KnownHosts(
        core.views.peers.items, lambda: driver.ask(lambda mesh: mesh.queries.targets()), now
    )
    listener = Listener(
        network.serve,
        peers=Lane(now()),
        unknown_hosts=Lane(now()),
        known_hosts=known_hosts,
    )
    stack.push_async_callback(listener.stop)
    for each in sockets:
        supervisor.start(f"listen {each.getsockname()[0]}", listener.run(each))


def follow_addresses(
    core: Core,
    network: TcpNetwork,
    cluster: Cluster | None,
    supervisor: Supervisor,
    stack: AsyncExitStack,
) -> None:
    """Publishes new facts when the addresses of this host change."""
    changes = AddressChanges()
    stack.callback(changes.close)
    node_uid = cluster.own_uid if cluster else str
    cluster_uid = cluster.uid if cluster else str
    own = OwnFacts(core.facts, core.driver.update_facts, node_uid, cluster_uid)
    supervisor.start("underlay", follow_underlay(core.underlay, changes, network, own))


def follow_cluster(
    cluster: Cluster, ranges: RangeKeeper, core: Core, network: TcpNetwork, supervisor: Supervisor
) -> None:
    """Follows the pod CIDR, the UID and the Nodes of the Kubernetes cluster."""
    views = core.views
    supervisor.start("range record", ranges.keep_record(partial(cluster.has_majority, views)))
    following = ranges.follow_settings(
        lambda: len(cluster.nodes()),
        lambda: bool(views.documents("ring").items),
        lambda: {peer.nickname for peer in views.peers.items.values() if peer.reachable},
    )
    supervisor.start("range settings", following)
    supervisor.start("cluster uid", cluster.identity.follow(network.leave_other_clusters))
    cluster.begin(supervisor, core.driver, views)


async def complete_views(core: Core, network: TcpNetwork, *, wait: bool) -> None:
    """Gives watchers their first snapshot. With `wait`, it first waits a moment for a link."""
    # The first effects of the core add this peer itself to the views.
    await core.driver.call_durably(lambda mesh, now: mesh.tick(now))
    if wait:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(FIRST_LINK_S):
                await network.first_link.wait()
                await asyncio.sleep(FIRST_DOCUMENTS_S)
    core.views.complete()
