"""Follows what other nodes publish about their pods, and the ring that says whom to believe."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import aclosing
from typing import TYPE_CHECKING, NamedTuple

from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave_model.errors import DomainError, Invalid
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, format_address
from weave_model.ring import RingView
from weave_npc.core.cluster.claims import Claims, Difference, Foreign
from weave_npc.core.cluster.early_addresses import EarlyAddresses
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.facts import Pod
from weave_npc.pods import pod_documents
from weave_runtime import replication
from weave_runtime.client import follow
from weave_runtime.messages import read_ring
from weave_runtime.pulse import pulse
from weave_runtime.watch_messages import event_decoder

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub

# A node may use a block before all others know that it owns it.
_LOOK_S = 5.0

_RING, _PODS = "ipam to report the address ring", "gossip to list the pods of other nodes"

log = logging.getLogger(__name__)


class _Document(NamedTuple):
    incarnation: int
    version: int
    payload: bytes


class RemotePods:
    """Passes the pods of other nodes on to the enforcement. Calls `on_event` after each change.

    While the pods come from the API server, only their addresses are passed on.
    """

    def __init__(
        self,
        gossip: GossipAsyncStub,
        ipam: IpamAsyncStub,
        enforcement: Enforcement,
        on_event: Callable[[], None],
        own_node: str,
    ) -> None:
        self.rings: dict[Family, RingView] = {}
        # As published: a peer may not own them.
        self.non_pods: dict[PeerName, tuple[Prefix, ...]] = {}
        self._early: EarlyAddresses | None = None
        self._gives_pods = asyncio.Event()
        self._gives_pods.set()
        self._believed: frozenset[PeerName] | None = None
        # The peers whose documents are unreadable, or may lack pods.
        self._partial: set[PeerName] = set()
        # The believed peers whose documents gossip has lost. Their pods stay until others come.
        self._lost: set[PeerName] = set()
        self._has_ring = asyncio.Event()
        self._gossip = gossip
        self._ipam = ipam
        self._enforcement = enforcement
        self._on_event = on_event
        self._own_node = own_node
        self._reader = pod_documents.Reader()
        self._claims = Claims(self._read)
        self._documents: dict[PeerName, _Document] = {}
        self._unread: dict[PeerName, str] = {}
        self._missing = [_RING, _PODS]
        self._synced = asyncio.Event()

    async def follow(self) -> None:
        """Follows until it is cancelled. While gossip or ipam is down, the last state stays."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow_ring())
            tasks.create_task(self._log_foreign())
            if self._early is not None:
                # Only the owner of an address can say that a pod has lost it.
                await self._has_ring.wait()
            tasks.create_task(self._follow_documents())

    async def synced(self) -> None:
        """Returns when the pods of other nodes are known."""
        await self._synced.wait()

    def missing(self) -> str:
        """What the service waits for. Empty: nothing."""
        return next(iter(self._missing), "")

    def give_addresses(self, early: EarlyAddresses) -> None:
        """Takes the pods back, and from now on corrects those of the API server."""
        if self._early is None:
            self._forget(set(self._lost))
            self._early = early
            self._gives_pods.clear()
            for ring in self.rings.values():
                early.learn_ring(ring)
            for peer, document in self._documents.items():
                early.hear(str(peer), pod_documents.read_news(None, document.payload))
            self._apply(self._claims.admit(frozenset()))

    def give_pods(self) -> None:
        """Passes whole pods on, as at the start."""
        self._early = None
        self._gives_pods.set()
        self._apply(self._claims.admit(self._believed))

    def believe(self, peers: frozenset[PeerName]) -> bool:
        """Takes whole pods only from these peers. Returns whether that is a change."""
        is_other, self._believed = peers != self._believed, peers
        if is_other and self._early is None:
            self._apply(self._claims.admit(peers))
            self._forget(self._lost - peers)
        return is_other

    def is_complete(self, peer: PeerName) -> bool | None:
        """Whether the document of a peer gives all its pods. None: the document, or the part of
        the ring with its addresses, may be on its way."""
        if peer not in self._documents or peer in self._lost:
            return None
        owns_all = self._claims.owns_all(peer)
        return False if peer in self._partial else owns_all or None

    @property
    def foreign(self) -> int:
        """Addresses that peers publish for their pods and do not own. They are ignored."""
        return sum(each.number for each in self._claims.foreign.values())

    async def _follow_ring(self) -> None:
        decode, request = event_decoder(_read_ring), ipam_pb2.WatchRingRequest()
        async with aclosing(follow("ring", self._ipam.WatchRing, request, decode)) as states:
            async for state in states:
                for family in state.changed:
                    if (ring := state.items[family]) is not None:
                        self._learn_ring(ring)
                # Without a ring no pod is believed, so the table must stay as it was found.
                if state.items:
                    self._has_ring.set()
                    self._has(_RING)
                await self._set_unread_aside()

    async def _follow_documents(self) -> None:
        decode = event_decoder(_read_document, lambda message: (message.writer, message.key))
        request = gossip_pb2.WatchDocumentsRequest(topic=pod_documents.TOPIC)
        watch = follow(pod_documents.TOPIC, self._gossip.WatchDocuments, request, decode)
        async with aclosing(watch) as states:
            async for state in states:
                for writer, key in state.changed | state.removed:
                    if not key:
                        self._receive(PeerName.parse(writer), state.items.get((writer, key)))
                self._has(_PODS)
                await self._set_unread_aside()

    def _learn_ring(self, ring: RingView) -> None:
        self.rings[ring.family] = ring
        self._apply(self._claims.learn_ring(ring))
        if self._early is not None:
            self._early.learn_ring(ring)

    def _receive(self, peer: PeerName, document: _Document | None) -> None:
        if document is None and self._early is None and peer in (self._believed or ()):
            self._lost.add(peer)
        else:
            self._lost.discard(peer)
            self._hear(peer, document)

    def _forget(self, peers: set[PeerName]) -> None:
        self._lost -= peers
        for peer in peers:
            self._hear(peer, None)

    def _hear(self, peer: PeerName, document: _Document | None) -> None:
        known = self._documents.get(peer)
        if document is None:
            self._documents.pop(peer, None)
        elif known is not None and document < known:
            # Gossip has restarted and does not have the latest document yet.
            return
        else:
            self._documents[peer] = document
        before, after = (each.payload if each else None for each in (known, document))
        self.non_pods.pop(peer, None)
        self._partial.discard(peer)
        non_pods, is_whole = pod_documents.read_head(after)
        if non_pods:
            self.non_pods[peer] = non_pods
        if document is not None and not is_whole:
            self._partial.add(peer)
        self._apply(self._claims.hear(peer, after))
        if self._early is not None:
            self._early.hear(str(peer), pod_documents.read_news(before, after))

    def _apply(self, difference: Difference) -> None:
        for key in difference.went:
            self._enforcement.remove_pod(key)
        for pod in difference.came:
            self._enforcement.put_pod(pod)

    def _has(self, part: str) -> None:
        if part in self._missing:
            self._missing.remove(part)
            if not self._missing:
                self._synced.set()
        self._on_event()

    def _read(self, peer: PeerName, document: bytes) -> list[Pod]:
        """The pods of another node; none where the document cannot be read."""
        try:
            node, pods = self._reader.read(peer, document)
        except Invalid as error:
            self._partial.add(peer)
            # Its addresses may still be of use.
            if self._early is None:
                self._unread[peer] = str(error)
            return []
        # The pods of this node come from the API server.
        return pods if node != self._own_node else []

    async def _set_unread_aside(self) -> None:
        """Quarantines unreadable documents, so that the status of the mesh shows them."""
        while self._unread:
            peer, reason = self._unread.popitem()
            document = self._documents.get(peer)
            if document is None:
                continue
            log.warning("the pods of peer %s are ignored: %s", peer, reason)
            unread = gossip_pb2.Document(
                topic=pod_documents.TOPIC,
                writer=str(peer),
                incarnation=document.incarnation,
                version=document.version,
            )
            try:
                await replication.quarantine(self._gossip, unread, reason)
            except DomainError as error:
                log.debug("could not quarantine a document: %s", error)

    async def _log_foreign(self) -> None:
        """Logs which peers publish pods at addresses that they do not own."""
        before: dict[PeerName, Foreign] = {}
        told: dict[PeerName, Foreign] = {}
        while True:
            await self._gives_pods.wait()
            await pulse(_LOOK_S)
            now = dict(self._claims.foreign)
            lasting = {peer: each for peer, each in now.items() if before.get(peer) == each}
            for peer, (number, first) in lasting.items():
                if told.get(peer) != (number, first):
                    log.warning(
                        "peer %s publishes pods at addresses that it does not own; "
                        "policies ignore them: %s (%d in all)",
                        peer,
                        format_address(first.family, first.address),
                        number,
                    )
            before, told = now, lasting


def _read_ring(message: ipam_pb2.RingView) -> tuple[Family, RingView | None]:
    try:
        return Family(message.family), read_ring(message)
    except (Invalid, ValueError) as error:
        log.error("the address ring cannot be read: %s", error)  # noqa: TRY400 - not ours
        return Family.IPV4 if message.family != Family.IPV6 else Family.IPV6, None


def _read_document(message: gossip_pb2.Document) -> tuple[tuple[str, str], _Document]:
    document = _Document(message.incarnation, message.version, message.payload)
    return (message.writer, message.key), document
