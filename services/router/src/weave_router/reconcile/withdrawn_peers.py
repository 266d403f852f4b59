"""Keeps a new pod from inheriting the access of a deleted one while npc is away (docs/adr/0029).

npc touches its fallback each second while its table is right. Only when that stops does the router
follow the pods that nodes publish. The table closes protected pods to the addresses that it lists.
"""

from __future__ import annotations

import asyncio
import logging
import zlib
from collections.abc import Collection, Hashable, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_netlink import conntrack, policy_table
from weave_netlink.conntrack_search import mentioned
from weave_netlink.policy_table import FALLBACK_FILE, PEER_SETS, PROTECTED_SETS, WITHDRAWN
from weave_netlink.transactions import TransactionSocket
from weave_router.core.withdrawals import Listing, Withdrawals
from weave_router.node.documents import follow_documents
from weave_router.node.node import Node
from weave_runtime.rpc.replication import PODS_TOPIC
from weave_runtime.tasks.cancelling import in_thread
from weave_runtime.tasks.pulse import pulse
from weave_runtime.tasks.retried import Retried

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

_LOOK_S = 1.0
# Well within the quarantine of an address.
_AWAY_S = 4.0
# An npc that was frozen needs some seconds to hear what it has missed.
_BACK_S = 10.0
# documents.proto has this limit.
_MOST_TEXT_BYTES = 1 << 20

log = logging.getLogger(__name__)


class WithdrawnPeers:
    """Acts in the network namespace of the creating thread."""

    def __init__(self, run_dir: Path, node: Node, gossip: GossipAsyncStub) -> None:
        self._path = run_dir / FALLBACK_FILE
        self._node = node
        self._gossip = gossip
        self._kernel = TransactionSocket()
        self._work = Retried("close the addresses of deleted pods while npc is away")
        self._touched: float | None = None
        self._seen_s = self._back_s = asyncio.get_running_loop().time()
        self._documents: Mapping[PeerName, bytes] = {}
        # The document that was last read of each peer, and the addresses that it was read for.
        self._heard: dict[PeerName, tuple[bytes, set[Prefix]]] = {}
        self._rings: object = None
        self._owned: dict[PeerName, set[Prefix]] = {}

    async def run(self) -> None:
        """Watches npc until it is cancelled."""
        with closing(self._kernel), self._work:
            # A former router may have left addresses. npc counts as away until it shows otherwise.
            has_left = True
            while True:
                await pulse(_LOOK_S)
                is_away = self._is_away()
                with self._work.attempt():
                    if is_away:
                        has_left = True
                        await self._stand_in()
                    if has_left and self._is_back():
                        await in_thread(self._open)
                        has_left = False

    def _is_away(self) -> bool:
        now = asyncio.get_running_loop().time()
        touched = None
        with suppress(OSError):
            touched = self._path.stat().st_mtime
        # Without the file, policies protect no pod.
        if touched is None or touched != self._touched:
            self._touched, self._seen_s = touched, now
        if is_away := now - self._seen_s >= _AWAY_S:
            self._back_s = now
        return is_away

    def _is_back(self) -> bool:
        return self._seen_s - self._back_s >= _BACK_S

    async def _stand_in(self) -> None:
        """Returns when npc has been back for a while."""
        found: Withdrawals | None = None
        closed: set[Prefix] = set()
        follow = follow_documents(self._gossip, PODS_TOPIC, bytes, self._take)
        async with asyncio.TaskGroup() as tasks:
            following = tasks.create_task(follow)
            while not self._is_back():
                with self._work.attempt():
                    if self._is_away() and found is None:
                        known = await in_thread(lambda: self._read(PEER_SETS))
                        found, self._heard, self._rings = Withdrawals(known), {}, None
                    if found and self._seen_s > self._back_s:
                        # npc writes again, so its sets are read anew if it leaves again.
                        found = None
                    if found:
                        await self._hear(found)
                        if news := found.withdrawn - closed:
                            await in_thread(lambda news=news: self._close(news))  # type: ignore[misc]
                            closed |= news
                await pulse(_LOOK_S)
            following.cancel()
        self._documents, self._heard, self._owned = {}, {}, {}

    def _take(self, documents: Mapping[PeerName, bytes]) -> None:
        self._documents = documents

    async def _hear(self, found: Withdrawals) -> None:
        node, rings = self._node, dict(self._node.mesh.rings or {})
        if rings != self._rings:
            self._rings = rings
            self._owned = found.by_owner(
                lambda each: rings[each.family].owner_of(each) if each.family in rings else None
            )
        for peer, addresses in self._owned.items():
            if peer == node.own.name:
                # Only npc writes the document of this node.
                pods: dict[Prefix, Hashable] = {
                    address: record.attachment.key
                    for record in node.attachments
                    for address in record.attachment.addresses
                }
                found.hear(addresses, Listing(pods, is_whole=True))
            elif (now := self._documents.get(peer)) and self._heard.get(peer) != (now, addresses):
                self._heard[peer] = now, addresses
                found.hear(addresses, _listing(now))
                await asyncio.sleep(0)

    def _read(self, sets: tuple[str, ...]) -> list[Prefix]:
        return list(map(_address, policy_table.addresses(self._kernel, sets) or ()))

    def _open(self) -> None:
        if policy_table.addresses(self._kernel, (WITHDRAWN,)):
            policy_table.set_withdrawn(self._kernel, ())

    def _close(self, addresses: Collection[Prefix]) -> None:
        # The table of a former release has no such set.
        if (before := policy_table.addresses(self._kernel, (WITHDRAWN,))) is None:
            return
        gone = {each.to_bytes() for each in addresses}
        policy_table.set_withdrawn(self._kernel, before | gone)
        log.info("closed the addresses of deleted pods for npc", extra={"count": len(gone)})
        # A new pod could go on with a flow of the deleted one, by using its port.
        pods = policy_table.addresses(self._kernel, PROTECTED_SETS) or set()
        reader = conntrack.GroupReader(
            lambda ends: not (gone.isdisjoint(ends[:2]) or pods.isdisjoint(ends[:2]))
        )

        def mentions(data: bytes) -> bool:
            return not gone.isdisjoint(mentioned(data))

        for datagram in self._kernel.datagrams(conntrack.dump(), mentions):
            reader.read(datagram, mentions)
        self._kernel.execute_all(conntrack.remove_groups(reader.take()))


def _listing(document: bytes) -> Listing:
    """A document that cannot be read says nothing."""
    from google.protobuf.message import DecodeError

    from weave.npc.v1.documents_pb2 import NodePods

    unpacker = zlib.decompressobj()
    try:
        message = NodePods.FromString(unpacker.decompress(document, _MOST_TEXT_BYTES))
    except zlib.error, DecodeError:
        return Listing({}, is_whole=False)
    pods: dict[Prefix, Hashable] = {
        _address(address): (pod.namespace, pod.name, pod.uid_checksum)
        for pod in message.pods
        for address in pod.addresses
        if len(address) in (4, 16)
    }
    return Listing(pods, unpacker.eof and message.HasField("is_partial") and not message.is_partial)


def _address(raw: bytes) -> Prefix:
    return Prefix.from_bytes(raw, len(raw) * 8)
