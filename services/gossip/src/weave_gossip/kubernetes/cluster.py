"""Connects the rest of the service to the Kubernetes cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import replace

from weave_gossip.config import Config
from weave_gossip.driver.driver import Driver
from weave_gossip.driver.views import Views
from weave_gossip.kubernetes.events import Observer
from weave_gossip.kubernetes.identity import Identity
from weave_gossip.kubernetes.joining import Joining
from weave_gossip.kubernetes.membership import Membership, Start, check_entry
from weave_gossip.kubernetes.node_status import READY_PORT, NodeStatus
from weave_kubernetes.api import ApiClient
from weave_kubernetes.node_events import EventWriter
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.store import Store, unreadable

# Less than the start waits for the Nodes.
_IDENTITY_S = 5.0


class Cluster:
    """Uses Nodes as peers, reports the status of this Node, and writes Events."""

    def __init__(
        self,
        membership: Membership,
        status: NodeStatus,
        observer: Observer,
        start: Start,
        underlay_address: tuple[bytes, ...],
        identity: Identity,
    ) -> None:
        """`underlay_address`: that of the options, instead of those of the Node."""
        self.identity = identity
        self._membership = membership
        self._status = status
        self._observer = observer
        self._start = start
        self._underlay_address = underlay_address
        self._joining = Joining()

    @classmethod
    async def find(cls, api: ApiClient, config: Config, port: int, store: Store) -> Cluster:
        """Reads the Nodes, or the stored ones if the API server does not answer soon."""
        await unreadable.set_aside(store, config.state_dir, check_entry)
        membership = Membership(api, config.kube_node, port, store)
        taint = config.kube_startup_taint
        status = NodeStatus(api, config.kube_node, membership.own_uid, taint, READY_PORT)
        writer = EventWriter(api, config.kube_node, membership.own_uid)
        observer = Observer(membership, writer, config.kube_trusted_subnets)
        identity = Identity(api, store)
        start, _ = await asyncio.gather(membership.start(), identity.start(_IDENTITY_S))
        return cls(membership, status, observer, start, config.underlay_address, identity)

    def uid(self) -> str:
        """The UID of the cluster. Empty while it is not known."""
        return self.identity.uid

    def has_majority(self, views: Views) -> bool:
        """Whether the mesh of this peer reaches more than half of the Nodes."""
        return self._membership.has_majority(views.peers.items.values())

    def nodes(self) -> dict[str, str]:
        """The UIDs of all Nodes, by name."""
        return self._membership.uids()

    async def deleted(self, names: Iterable[str], views: Views) -> list[str]:
        """The names of those Nodes that were deleted. See `Membership.deleted`."""
        return await self._membership.deleted(names, views)

    def why_not_joined(self, views: Views) -> str:
        """Why this process is not in the mesh of its cluster yet. Empty: it is, or was."""
        if self._joining.has_joined:
            return ""
        peers = list(views.peers.items.values())
        unreached = [node.name for node in self._membership.unreached(peers)]
        return self._joining.why_not(max(1, sum(peer.reachable for peer in peers)), unreached)

    def unreached(self, views: Views) -> list[str]:
        """The names of the Nodes with a working network that the mesh does not reach."""
        peers = views.peers.items.values()
        return [node.name for node in self._membership.unreached(peers) if views.is_complete]

    def shared_address(self, views: Views) -> str:
        """See `Membership.shared_address`."""
        return self._membership.shared_address(views.peers.items.values())

    def own_uid(self) -> str:
        """The UID of this Node. Empty while it is not known."""
        return self._membership.own_uid()

    def configured(self, config: Config) -> Config:
        """The options, with values from the cluster for those that are not set."""
        return replace(
            config,
            node_uid=config.node_uid or self._start.node_uid,
            peers=config.peers or self._start.targets,
            underlay_address=config.underlay_address or self._start.underlay_addresses,
        )

    def underlay_addresses(self) -> tuple[bytes, ...]:
        """The current addresses of this Node. They may differ from those at the start."""
        return self._underlay_address or self._membership.underlay_addresses()

    def begin(self, supervisor: Supervisor, driver: Driver, views: Views) -> None:
        """Starts the tasks that follow the cluster."""
        views.set_nodes(self._membership.all())
        supervisor.start("nodes", self._membership.follow())
        replaces = set(driver.ask(lambda mesh: mesh.queries.targets())) != set(self._start.targets)
        supervisor.start("node targets", self._membership.apply(driver, views, replaces=replaces))
        supervisor.start("node status", self._status.run())
        supervisor.start("events", self._observer.run(views, driver))
        supervisor.start(
            "departed nodes", self._membership.judge(views, driver.now, views.declare_departed)
        )
