"""Learns the overlay address of each node from the documents that routers publish in the mesh.

An address counts while the ring gives it to its peer. A missing document changes nothing, because
gossip may have restarted. A file keeps the addresses for an npc that starts while gossip is down.
It is only a cache: without it, overlay addresses stand for themselves until gossip answers.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, Callable, Iterator, Mapping
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import lru_cache
from typing import Any, TypeVar

import msgspec
from google.protobuf.message import DecodeError

from weave.gossip.v1 import gossip_pb2
from weave.gossip.v1.gossip_pb2_grpc import GossipStub
from weave.ipam.v1 import ipam_pb2
from weave.ipam.v1.ipam_pb2_grpc import IpamStub
from weave.router.v1.documents_pb2 import Endpoint
from weave_model.errors import Invalid
from weave_model.prefix import Prefix, address_from_bytes
from weave_model.ring import RingView
from weave_npc.cluster.objects import hosts
from weave_npc.config import Config
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.kernel.host_addresses import host_addresses
from weave_policy.facts import Node
from weave_runtime.filesystem.files import replace_file
from weave_runtime.rpc.client import State, connect, follow
from weave_runtime.rpc.messages import read_ring, write_address
from weave_runtime.rpc.watch_messages import event_decoder
from weave_runtime.tasks.cancelling import in_thread
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

T = TypeVar("T")

# Another form needs another name.
CACHE = "node-addresses-1.json"
_TOPIC = "endpoints"
# Each look goes through all peers, and their changes come in bursts.
_PAUSE_S = 0.2

log = logging.getLogger(__name__)


class _Peer(msgspec.Struct, frozen=True):
    nickname: str
    node_uid: str
    underlay: tuple[str, ...]
    is_reachable: bool = False
    overlay: tuple[str, ...] = ()


class NodeAddresses:
    """Passes nodes on to the enforcement, with the addresses that their objects lack."""

    def __init__(
        self,
        config: Config,
        enforcement: Enforcement,
        on_change: Callable[[], None],
        on_node: Callable[[Node | None, Node | None], None] = lambda *_: None,
    ) -> None:
        """`on_node` gets each node before and after its change."""
        self._on_node = on_node
        self._config = config
        self._enforcement = enforcement
        self._on_change = on_change
        self._cache = config.state_dir / CACHE
        # What gossip and ipam say now.
        self._peers: dict[str, _Peer] = {}
        self._published: dict[str, tuple[str, ...]] = {}
        self._rings: dict[str, RingView | None] = {}
        self._changed = asyncio.Event()
        # The peers to judge again at the next look, and those with an address without an owner.
        self._stale: set[str] = set()
        self._unconfirmed: set[str] = set()
        # The peers with an overlay address: by their names, and by uid and name of their nodes.
        self._known: dict[str, _Peer] = {}
        self._of_node: dict[str, tuple[str, _Peer]] = {}
        self._storing = Retried("store the overlay addresses of nodes")

    def put(self, node: Node) -> None:
        """Takes a new or changed node."""
        found = self._of_node.get(node.uid) or self._of_node.get(node.name)
        name, peer = found or ("", _Peer("", "", ()))
        # Pods reach their own node at all its addresses.
        others = host_addresses() if node.name == self._config.kube_node else hosts(peer.underlay)
        overlay = tuple(hosts(peer.overlay))
        former = self._enforcement.world.nodes.get(node.name)
        node = replace(node, other_addresses=tuple(others), overlay=overlay, peer=name)
        self._enforcement.put_node(node)
        self._on_node(former, node)

    def remove(self, name: str) -> None:
        """Takes the end of a node."""
        former = self._enforcement.world.nodes.get(name)
        self._enforcement.remove_node(name)
        self._on_node(former, None)

    def plain_hosts(self) -> set[str]:
        """The names of the peers that are not nodes of the cluster."""
        nodes = self._enforcement.world.nodes
        return {
            name
            for name, peer in self._known.items()
            if not peer.node_uid and peer.nickname not in nodes
        }

    def load(self) -> None:
        """Takes over what the last npc knew."""
        try:
            with suppress(FileNotFoundError):
                self._use(msgspec.json.decode(self._cache.read_bytes(), type=dict[str, _Peer]))
        except (OSError, ValueError, msgspec.DecodeError) as error:
            log.warning("%s is ignored: %s", self._cache, error)

    async def follow(self) -> None:
        """Follows gossip and ipam until it is cancelled."""
        self._stale.update(self._known)
        async with (
            connect(self._config.run_dir / "gossip/api.sock") as to_gossip,
            connect(self._config.run_dir / "ipam/api.sock") as to_ipam,
            asyncio.TaskGroup() as tasks,
        ):
            gossip, ipam = GossipStub(to_gossip), IpamStub(to_ipam)
            peer = event_decoder(_read_peer, lambda gone: str(gone.name))
            peers = follow("peers", gossip.WatchPeers, gossip_pb2.WatchPeersRequest(), peer)
            request = gossip_pb2.WatchDocumentsRequest(topic=_TOPIC)
            endpoint = event_decoder(_read_endpoint, _place)
            endpoints = follow(_TOPIC, gossip.WatchDocuments, request, endpoint)
            ring = event_decoder(_read_ring)
            rings = follow("ring", ipam.WatchRing, ipam_pb2.WatchRingRequest(), ring)
            tasks.create_task(self._mirror(peers, self._peers))
            tasks.create_task(self._mirror(endpoints, self._published))
            tasks.create_task(self._mirror_rings(rings))
            while True:
                await is_set_within(self._changed, self._storing.retry_s)
                self._changed.clear()
                await self._look()
                await asyncio.sleep(_PAUSE_S)

    async def _mirror(self, watch: AsyncGenerator[State[str, T]], into: dict[str, T]) -> None:
        async with aclosing(watch) as states:
            async for state in states:
                into.clear()
                into.update(state.items)
                self._stale |= state.changed | state.removed
                self._changed.set()

    async def _mirror_rings(self, watch: AsyncGenerator[State[str, RingView | None]]) -> None:
        async with aclosing(watch) as states:
            async for state in states:
                before, self._rings = self._rings, dict(state.items)
                self._stale |= self._unconfirmed | _owners_of_changes(before, self._rings)
                self._changed.set()

    async def _look(self) -> None:
        known = dict(self._believed())
        if known != self._known:
            self._use(known)
        elif not self._storing.failure:
            return
        with self._storing.attempt():
            await in_thread(lambda: replace_file(self._cache, msgspec.json.encode(known)))

    def _believed(self) -> Iterator[tuple[str, _Peer]]:
        rings = {ring.family: ring for ring in self._rings.values() if ring}
        stale, self._stale = self._stale, set()
        self._unconfirmed -= stale
        for name, peer in (self._known | self._peers).items():
            if name not in stale:
                if name in self._known:
                    yield name, self._known[name]
                continue
            before = self._known.get(name, peer).overlay
            overlay = []
            for address, text in _parsed(self._published.get(name) or before):
                ring = rings.get(address.family)
                owner = ring.owner_of(address) if ring else None
                if text in before if owner is None else str(owner) == name:
                    overlay.append(text)
                    if owner is None:
                        self._unconfirmed.add(name)
            if overlay:
                yield name, msgspec.structs.replace(peer, overlay=tuple(overlay))

    def _use(self, known: Mapping[str, _Peer]) -> None:
        self._known = dict(known)
        # A node that was installed again may have two peers. The last one counts.
        peers = sorted(known.items(), key=lambda each: each[1].is_reachable)
        before = self._of_node
        self._of_node = {
            key: (name, peer)
            for name, peer in peers
            for key in (peer.nickname, peer.node_uid)
            if key
        }
        changed = {key for key, _ in before.items() ^ self._of_node.items()}
        for node in list(self._enforcement.world.nodes.values()):
            if node.uid in changed or node.name in changed or node.name == self._config.kube_node:
                self.put(node)
        self._on_change()


def _owners_of_changes(*states: Mapping[str, RingView | None]) -> set[str]:
    """At least the owners of the blocks that only one of two states has."""
    # `read_ring` returns the same object for a block that has not changed.
    old, new = (
        {id(block): block for ring in rings.values() if ring for block in ring.blocks}
        for rings in states
    )
    return {str((old.get(key) or new[key]).owner) for key in old.keys() ^ new.keys()}


@lru_cache(maxsize=8192)
def _parsed(texts: tuple[str, ...]) -> tuple[tuple[Prefix, str], ...]:
    return tuple((address, write_address(address)) for address in hosts(texts))


def _read_peer(peer: gossip_pb2.Peer) -> tuple[str, _Peer]:
    return peer.name, _Peer(
        peer.nickname, peer.node_uid, tuple(peer.underlay_addresses), peer.reachable
    )


def _place(document: Any) -> str:
    """The name of the writer, for the document without a key."""
    return f"{document.writer}{document.key}"


def _read_endpoint(document: gossip_pb2.Document) -> tuple[str, tuple[str, ...]]:
    """One address of each family. The router reports unreadable documents."""
    try:
        found = dict(
            map(address_from_bytes, Endpoint.FromString(document.payload).overlay_addresses)
        )
    except DecodeError, ValueError:
        found = {}
    return _place(document), tuple(write_address(Prefix.host(*each)) for each in found.items())


def _read_ring(message: ipam_pb2.RingView) -> tuple[str, RingView | None]:
    try:
        return str(message.family), read_ring(message)
    except Invalid, ValueError:
        return str(message.family), None
