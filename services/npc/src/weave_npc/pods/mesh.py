"""Gives the directory the documents of other nodes, the ring, and the peers that gossip reaches."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import aclosing
from typing import TYPE_CHECKING

import grpc

from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave_model.errors import DomainError, Invalid
from weave_model.peer import PeerName
from weave_model.prefix import Family, format_address
from weave_model.ring import RingView
from weave_npc.core.pods.directory import PodDirectory
from weave_npc.core.pods.marks import Addresses
from weave_runtime.problems.problem_list import some
from weave_runtime.rpc import replication
from weave_runtime.rpc.client import follow
from weave_runtime.rpc.messages import read_ring
from weave_runtime.rpc.replication import NPC_AWAY, PODS_TOPIC
from weave_runtime.rpc.watch_messages import event_decoder
from weave_runtime.tasks.pulse import pulse

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub

# A node may use a block before all others know that it owns it.
_LOOK_S = 5.0
# The status of npc waits for it.
_STATUS_S = 0.3
_RING, _PODS = "ipam to report the address ring", "gossip to list the pods of other nodes"
_PEERS = "gossip to list its peers"

log = logging.getLogger(__name__)


class Mesh:
    """Calls `on_event` after each change. While gossip or ipam is down, the last state stays."""

    def __init__(
        self,
        gossip: GossipAsyncStub,
        ipam: IpamAsyncStub,
        directory: PodDirectory,
        on_event: Callable[[], None],
    ) -> None:
        self._gossip = gossip
        self._ipam = ipam
        self._directory = directory
        self._on_event = on_event
        self._missing = [_RING, _PODS]
        self._reaching: asyncio.Task[None] | None = None
        self.is_synced = asyncio.Event()

    def missing(self) -> str:
        """What the service waits for. Empty: nothing."""
        return next(iter(self._missing), "")

    async def unreached(self) -> str:
        """The nodes that gossip does not reach, in words. Empty: it names none."""
        request = gossip_pb2.GetStatusRequest(brief=True)
        try:
            status = await self._gossip.GetStatus(request, timeout=_STATUS_S)
        except grpc.RpcError:
            # `weave status` reports that itself.
            return ""
        return some(sorted(e.nickname or e.name for e in status.peers if not e.reachable))

    async def follow(self) -> None:
        """Follows the ring and the documents until it is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for work in self._follow_ring, self._follow_documents, self._log_foreign:
                tasks.create_task(work())

    def follow_reach(self, tasks: asyncio.TaskGroup) -> None:
        """Also follows the peers from now on. A small cluster does not need them."""
        if self._reaching is None:
            self._missing.append(_PEERS)
            self._reaching = tasks.create_task(self._follow_reach())

    async def _follow_reach(self) -> None:
        peers: Mapping[PeerName, bool] = {}

        def tell(has_gossip: bool) -> None:
            self._directory.reach({peer for peer, is_up in peers.items() if is_up and has_gossip})

        decode = event_decoder(_read_peer, lambda gone: PeerName.parse(gone.name))
        request = gossip_pb2.WatchPeersRequest()
        watch = follow("reach", self._gossip.WatchPeers, request, decode, on_link=tell)
        async with aclosing(watch) as states:
            async for state in states:
                peers = state.items
                tell(True)
                await self._has(_PEERS)

    async def _follow_ring(self) -> None:
        decode, request = event_decoder(_read_ring), ipam_pb2.WatchRingRequest()
        async with aclosing(follow("ring", self._ipam.WatchRing, request, decode)) as states:
            async for state in states:
                for ring in filter(None, (state.items[family] for family in state.changed)):
                    self._directory.learn_ring(ring)
                # Without a ring no pod is believed, so the table must stay as it was found.
                if state.items:
                    await self._has(_RING)

    async def _follow_documents(self) -> None:
        decode = event_decoder(_read_document, lambda message: (message.writer, message.key))
        request = gossip_pb2.WatchDocumentsRequest(topic=PODS_TOPIC)
        watch = follow(PODS_TOPIC, self._gossip.WatchDocuments, request, decode)
        async with aclosing(watch) as states:
            async for state in states:
                for writer, key in state.changed | state.removed:
                    peer, document = PeerName.parse(writer), state.items.get((writer, key))
                    if key == NPC_AWAY:
                        self._directory.hear_away(peer, is_away=document is not None)
                    elif not key and document:
                        self._directory.hear(peer, document[:2], document[2])
                    elif not key:
                        self._directory.lose(peer)
                await self._has(_PODS)

    async def _has(self, part: str) -> None:
        if part in self._missing:
            self._missing.remove(part)
        if not self._missing:
            self.is_synced.set()
        self._on_event()
        # A quarantine makes the status of the mesh show an unreadable document.
        while unread := self._directory.documents.unread:
            peer, ((incarnation, version), reason) = unread.popitem()
            log.warning("the pods of peer %s are ignored: %s", peer, reason)
            named = gossip_pb2.Document(
                topic=PODS_TOPIC, writer=str(peer), incarnation=incarnation, version=version
            )
            try:
                await replication.quarantine(self._gossip, named, reason)
            except DomainError as error:
                log.debug("could not quarantine a document: %s", error)

    async def _log_foreign(self) -> None:
        before: dict[PeerName, Addresses] = {}
        told: dict[PeerName, Addresses] = {}
        while True:
            await pulse(_LOOK_S)
            now = dict(self._directory.documents.foreign)
            lasting = {peer: each for peer, each in now.items() if before.get(peer) == each}
            for peer, (first, *others) in lasting.items() - told.items():
                log.warning(
                    "peer %s publishes pods at addresses that it does not own; "
                    "policies ignore them: %s (%d in all)",
                    peer,
                    format_address(first.family, first.address),
                    1 + len(others),
                )
            before, told = now, lasting


def _read_ring(message: ipam_pb2.RingView) -> tuple[Family, RingView | None]:
    try:
        return Family(message.family), read_ring(message)
    except (Invalid, ValueError) as error:
        log.error("the address ring cannot be read: %s", error)  # noqa: TRY400 - not ours
        return Family.IPV4 if message.family != Family.IPV6 else Family.IPV6, None


def _read_document(each: gossip_pb2.Document) -> tuple[tuple[str, str], tuple[int, int, bytes]]:
    return (each.writer, each.key), (each.incarnation, each.version, each.payload)


def _read_peer(peer: gossip_pb2.Peer) -> tuple[PeerName, bool]:
    return PeerName.parse(peer.name), peer.reachable
