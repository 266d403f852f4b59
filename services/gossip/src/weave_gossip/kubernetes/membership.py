"""Finds the peers of the mesh among the Nodes of the cluster, and follows changes.

The store keeps the last known Nodes. So an agent that restarts while the API server is unreachable
still dials its peers.
"""

from __future__ import annotations

import asyncio
import json
import logging
import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from weave_gossip.core.status import PeerView
from weave_gossip.driver.driver import Driver
from weave_gossip.driver.node_facts import NodeFacts
from weave_gossip.driver.views import Views
from weave_gossip.kubernetes import nodes
from weave_gossip.kubernetes.confirmation import Confirmation
from weave_gossip.kubernetes.node_index import NodeIndex
from weave_gossip.kubernetes.nodes import NodeSeen
from weave_gossip.network.address_changes import has_address
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused
from weave_kubernetes.mirror import Mirror
from weave_kubernetes.pauses import Pauses
from weave_kubernetes.survey import NODES
from weave_model.peer import PeerName
from weave_runtime.store import Store, StoreError

log = logging.getLogger(__name__)

# How long a start waits for the API server before it uses the stored Nodes.
FIRST_LIST_S = 8.0
_RETRY_S = 1.0
# A cluster that is scaled up gets several Nodes at a time.
_SETTLE_S = 0.5
# All Nodes are stored as one entry. So the more there are, the more changes share a write.
_KEEP_PER_NODE_S = 0.02
# After a Node was deleted, its peer may still be shutting down. After it was registered again, its
# peer may still be starting. Weave Net waited up to 5 s.
DEPARTED_FOR_S = 15.0
_JUDGE_PERIOD_S = 5.0
# How many departed peers are remembered for Events.
MAX_DEPARTURES = 256
_KEPT = "kubernetes"
# An entry of its own, because earlier releases would take these addresses for internal ones.
_KEPT_EXTERNAL = "kubernetes-external"


@dataclass(frozen=True, slots=True)
class Start:
    """What the cluster provides for the start of the mesh."""

    node_uid: str
    targets: tuple[str, ...]
    underlay_addresses: tuple[bytes, ...]


class Membership:
    """The Nodes of the cluster as this agent knows them."""

    def __init__(self, api: ApiClient, own_node: str, port: int, store: Store) -> None:
        self._own_node = own_node
        self._store = store
        self._index = NodeIndex(own_node, port)
        self._nodes: Mapping[str, NodeFacts] = self._index.nodes
        self._mirror = Mirror(
            api, NODES, nodes.see, self._listed, random.Random(), changed_one=self._put
        )
        self._confirmation = Confirmation(api)
        self._serving: set[str] = set()
        self._unstored = asyncio.Event()
        self._changed = asyncio.Event()
        self._departed_since: dict[PeerName, float] = {}
        self._departures: dict[PeerName, str] = {}

    def own_uid(self) -> str:
        """The UID of this Node. Empty while it does not exist."""
        own = self._nodes.get(self._own_node)
        return own.uid if own else ""

    def uids(self) -> dict[str, str]:
        """The UIDs of all Nodes, by name."""
        return {name: node.uid for name, node in self._nodes.items()}

    def all(self) -> list[NodeFacts]:
        """All Nodes."""
        return list(self._nodes.values())

    def unreached(self, peers: Iterable[PeerView]) -> list[NodeFacts]:
        """Nodes whose status says that their network works, but that the mesh does not reach."""
        serving = [node for name, node in self._nodes.items() if name in self._serving]
        return nodes.unreached(serving, self._own_node, peers)

    def shared_address(self, peers: Iterable[PeerView]) -> str:
        """Says that this Node has no usable address of its own. Empty: it has one."""
        twins = self._index.twins()
        is_cut_off = bool(twins and nodes.unreached(twins, self._own_node, peers))
        return self._index.shared_address(is_cut_off=is_cut_off)

    def has_majority(self, peers: Iterable[PeerView]) -> bool:
        """Whether these peers reach more than half of the Nodes."""
        return len(nodes.unreached(self.all(), self._own_node, peers)) * 2 < len(self._nodes)

    def underlay_addresses(self) -> tuple[bytes, ...]:
        """The addresses of this Node that a device here has."""
        return self._index.underlay_addresses(lambda address: has_address((address,)))

    async def start(self) -> Start:
        """Reads the Nodes from the API server, or after FIRST_LIST_S from the store."""
        try:
            async with asyncio.timeout(FIRST_LIST_S):
                await self._first_list()
            await self._keep()
        except TimeoutError:
            kept = await self._kept()
            # Until the list tells otherwise, the mesh should reach them.
            self._listed({name: NodeSeen(node, serves=True) for name, node in kept.items()})
            log.warning(
                "the API server does not answer: starting with the stored nodes",
                extra={"nodes": len(self._nodes)},
            )
        self._index.take_changes()
        self._changed.clear()
        self._unstored.clear()
        return Start(
            node_uid=self.own_uid(),
            targets=self._index.targets(),
            underlay_addresses=self.underlay_addresses(),
        )

    async def follow(self) -> None:
        """Follows and stores the Nodes until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._mirror.run())
            while True:
                await self._unstored.wait()
                await asyncio.sleep(_KEEP_PER_NODE_S * len(self._nodes))
                self._unstored.clear()
                await self._keep()

    async def apply(self, driver: Driver, views: Views, *, replaces: bool = False) -> None:
        """Updates the targets of the mesh after each change, until cancelled.

        `replaces`: the mesh has not begun with the targets of `start`.
        """
        while True:
            await self._changed.wait()
            await asyncio.sleep(_SETTLE_S)
            self._changed.clear()
            views.set_nodes(self.all())
            # Each change of a Node ends its back-off, also a new ExternalIP.
            wanted, unwanted = self._index.take_changes()
            log.info("the nodes have changed", extra={"nodes": len(self._nodes)})
            # Does not wait until the targets are on the disk, which may be full.
            _connect(
                driver, self._index.targets() if replaces else wanted, unwanted, replaces=replaces
            )
            replaces = False

    async def judge(
        self, views: Views, now: Callable[[], float], declare: Callable[[frozenset[PeerName]], None]
    ) -> None:
        """Calls `declare` regularly with the peers whose machines were deleted."""
        while True:
            await asyncio.sleep(_JUDGE_PERIOD_S)
            suspects = [views.peers.items[peer] for peer in self._long_departed(views, now())]
            gone = await self._confirmation.departed(suspects, self._nodes)
            declare(gone)
            self._remember(views, gone)

    async def deleted(self, names: Iterable[str], views: Views) -> list[str]:
        """Returns the names of those Nodes that the cluster does not have any more."""
        if not self._can_judge(views):
            return []
        missing = nodes.deleted(self._nodes, names, views.peers.items.values())
        return sorted(await self._confirmation.current(missing, self._nodes))

    @property
    def departures(self) -> Mapping[PeerName, str]:
        """Recently departed peers and the names of their Nodes.

        The mesh may forget such a peer as soon as other peers own its addresses.
        """
        return self._departures

    def _remember(self, views: Views, gone: frozenset[PeerName]) -> None:
        peers = views.peers.items
        came_back = [name for name in self._departures if name in peers and peers[name].reachable]
        for name in came_back:
            del self._departures[name]
        self._departures |= {name: peers[name].nickname for name in gone if name in peers}
        for name in list(self._departures)[:-MAX_DEPARTURES]:
            del self._departures[name]

    def _long_departed(self, views: Views, now: float) -> frozenset[PeerName]:
        if not self._can_judge(views):
            self._departed_since.clear()
            return frozenset()
        gone = nodes.departed(self._nodes, views.peers.items.values())
        self._departed_since = {name: self._departed_since.get(name, now) for name in gone}
        return frozenset(
            name for name, since in self._departed_since.items() if now - since >= DEPARTED_FOR_S
        )

    def _can_judge(self, views: Views) -> bool:
        # Without this Node the list is wrong: it is empty, or from another cluster.
        return self._own_node in self._nodes and views.is_complete

    def _external(self) -> list[list[str]]:
        return sorted([node.name, node.uid, *node.external] for node in self.all() if node.external)

    async def _first_list(self) -> None:
        pauses = Pauses(_RETRY_S)
        while True:
            try:
                return await self._mirror.read_list()
            except (ApiAway, ApiRefused) as error:
                log.warning("Failed to get peers: %s", error)
                await asyncio.sleep(pauses.next_s())

    def _listed(self, seen: Mapping[str, NodeSeen]) -> None:
        for name in [*(self._nodes.keys() - seen.keys()), *seen]:
            self._put(name, seen.get(name))

    def _put(self, name: str, seen: NodeSeen | None) -> None:
        if seen and seen.serves:
            self._serving.add(name)
        else:
            self._serving.discard(name)
        node = seen.facts if seen else None
        if node != self._nodes.get(name):
            if node is None:
                self._confirmation.deleted(self._nodes[name])
            self._index.put(name, node)
            self._changed.set()
            self._unstored.set()

    async def _keep(self) -> None:
        entry = [[node.name, node.uid, *node.addresses] for node in self._nodes.values()]
        external = self._external()
        entries = {
            _KEPT: json.dumps(sorted(entry)).encode(),
            _KEPT_EXTERNAL: json.dumps(external).encode() if external else None,
        }
        try:
            await self._store.commit(entries)
        except StoreError:
            # Only a restart without the API server needs them.
            asyncio.get_running_loop().call_later(_RETRY_S, self._unstored.set)

    async def _kept(self) -> dict[str, NodeFacts]:
        entries = await self._store.load(_KEPT)
        kept = _decode(entries.get(_KEPT, b"[]"))
        for name, node in _decode(entries.get(_KEPT_EXTERNAL, b"[]")).items():
            if name in kept and kept[name].uid == node.uid:
                kept[name] = replace(kept[name], external=node.addresses)
        return kept


def check_entry(key: str, value: bytes) -> None:
    """Raises an error if this is the entry with the Nodes, and it cannot be read."""
    if key in (_KEPT, _KEPT_EXTERNAL):
        _decode(value)


def stored_uids(entries: Mapping[str, bytes]) -> dict[str, str]:
    """The UIDs of the stored Nodes, by name. `check_entry` must have accepted them."""
    return {name: node.uid for name, node in _decode(entries.get(_KEPT, b"[]")).items()}


def _decode(value: bytes) -> dict[str, NodeFacts]:
    return {name: NodeFacts(name, uid, tuple(rest)) for name, uid, *rest in json.loads(value)}


def _connect(
    driver: Driver, wanted: Sequence[str], unwanted: Sequence[str], *, replaces: bool
) -> None:
    if unwanted:
        driver.call(lambda mesh, now: mesh.forget(unwanted, now))
    if wanted or replaces:
        driver.call(lambda mesh, now: mesh.connect(tuple(wanted), replace=replaces, now=now))
