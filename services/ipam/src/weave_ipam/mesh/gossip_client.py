"""The client of gossip. Its channel survives restarts of gossip.

A `Listener` receives complete states of everything that is watched.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Coroutine, Mapping
from dataclasses import dataclass
from typing import Any, Protocol

import grpc

from weave.gossip.v1 import gossip_pb2, gossip_pb2_grpc
from weave_ipam.codec.fence_book import OVERFLOW
from weave_ipam.mesh.publisher import Publisher
from weave_model.errors import Aborted, DomainError, NotReady
from weave_model.peer import PeerName
from weave_runtime.rpc import replication
from weave_runtime.rpc.client import follow
from weave_runtime.rpc.status import domain_errors
from weave_runtime.rpc.watch import Event, SnapshotStart
from weave_runtime.rpc.watch_messages import event_decoder

# Gossip is on the same node. It writes to the disk before it answers a Publish.
CALL_TIMEOUT_S = 5.0
_CONFIRM_S = 0.5


@dataclass(frozen=True, slots=True)
class Peer:
    """A peer, as gossip sees it now."""

    name: PeerName
    nickname: str
    is_self: bool
    reachable: bool
    incarnation: int
    node_uid: str
    # Its node was deleted from the cluster.
    departed: bool = False
    # See PeerInfo.
    collision: str = ""


@dataclass(frozen=True, slots=True)
class Identity:
    """This peer. `targets` is the number of addresses that gossip connects to."""

    name: PeerName
    nickname: str
    targets: int


@dataclass(frozen=True, slots=True)
class Document:
    """One version of a peer's document."""

    topic: str
    writer: PeerName
    key: str
    incarnation: int
    version: int
    payload: bytes


# Writer and key of a document of one topic.
DocumentKey = tuple[PeerName, str]


class Listener(Protocol):
    """Receives the changes of the mesh. No method may block or raise an error."""

    def on_peers(self, peers: Mapping[PeerName, Peer]) -> None:
        """All peers that gossip knows now."""

    def on_documents(
        self,
        topic: str,
        items: Mapping[DocumentKey, Document],
        changed: Collection[DocumentKey],
        removed: Collection[DocumentKey],
    ) -> None:
        """All documents of a topic, and those that are new, changed or withdrawn."""

    def on_message(self, source: PeerName, payload: bytes) -> None:
        """A peer has sent a message."""

    def on_entry(self, key: str, revision: int, value: bytes) -> None:
        """A watched key of Coordination has another value."""


class GossipClient:
    """The services Gossip and Coordination, in the form that ipam needs."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._gossip = gossip_pb2_grpc.GossipStub(channel)
        self._coordination = gossip_pb2_grpc.CoordinationStub(channel)
        # Whether Coordination is a file of this machine, as the last `get` has found.
        self.has_local_coordination = False
        self._own_name: PeerName | None = None
        self._documents: dict[str, Mapping[DocumentKey, Document]] = {}
        self._publisher = Publisher(self._gossip)

    def jobs(
        self,
        listener: Listener,
        topics: Collection[str],
        message_topic: str,
        prefix: str,
        unconfirmed: PeerName | None = None,
    ) -> dict[str, Coroutine[Any, Any, None]]:
        """The background tasks by name. None of them ends.

        The client watches the keys of Coordination that begin with `prefix`. `unconfirmed` is a
        stored name. Nothing is published unless gossip has it, too.
        """
        following = {f"watch of {t}": self._follow_documents(t, listener) for t in topics}
        return {
            "watch of peers": self._follow_peers(listener),
            "watch of Coordination": self._follow_entries(prefix, listener),
            "messages": self._receive(message_topic, listener),
            "publisher": self._publish_as(unconfirmed),
            **following,
        }

    def publish(self, topic: str, key: str, payload: bytes) -> None:
        """Publishes an own document. See `Publisher.publish`."""
        self._publisher.publish(topic, key, payload)

    async def send(self, peer: PeerName, topic: str, payload: bytes) -> None:
        """Sends a message to one peer. Raises DomainError if gossip did not send it."""
        await replication.send(self._gossip, str(peer), topic, payload)

    async def quarantine(
        self, topic: str, writer: PeerName, key: str, version: tuple[int, int], reason: str
    ) -> None:
        """Reports to gossip that ipam cannot use this version (incarnation, version) of a document.
        Raises DomainError.
        """
        incarnation, number = version
        document = gossip_pb2.Document(
            topic=topic, writer=str(writer), key=key, incarnation=incarnation, version=number
        )
        await replication.quarantine(self._gossip, document, reason)

    async def remove_peer(self, name: PeerName) -> None:
        """Removes the documents of a departed peer from the mesh. Raises DomainError."""
        with domain_errors():
            await self._gossip.RemovePeer(
                gossip_pb2.RemovePeerRequest(name=str(name)), timeout=CALL_TIMEOUT_S
            )

    async def deleted_nodes(self, names: Collection[str]) -> Collection[str]:
        """Returns the names of those nodes that have left the cluster. Raises DomainError."""
        request = gossip_pb2.FindDeletedNodesRequest(names=names)
        with domain_errors():
            answer = await self._gossip.FindDeletedNodes(request, timeout=CALL_TIMEOUT_S)
        return answer.names

    async def identity(self, timeout_s: float = CALL_TIMEOUT_S) -> Identity:
        """This peer, as gossip knows it. Raises DomainError."""
        request = gossip_pb2.GetStatusRequest(brief=True)
        with domain_errors():
            status = await self._gossip.GetStatus(request, timeout=timeout_s)
        try:
            return Identity(PeerName.parse(status.name), status.nickname, len(status.targets))
        except ValueError as error:
            raise NotReady(f"gossip has no peer name yet: {error}") from error

    async def get(self, key: str) -> tuple[int, bytes]:
        """Returns revision and value of a key in Coordination. The revision of a missing key is 0.

        Raises DomainError, and NotReady if Coordination is unreachable.
        """
        with domain_errors():
            answer = await self._coordination.Get(
                gossip_pb2.GetRequest(key=key), timeout=CALL_TIMEOUT_S
            )
        self.has_local_coordination = answer.is_local
        return answer.revision, answer.value

    async def compare_and_swap(self, key: str, expected: int, value: bytes) -> int | None:
        """Writes a key if it still has the expected revision. Returns the new revision, or None if
        it has another one.

        Raises DomainError, and NotReady if Coordination is unreachable.
        """
        request = gossip_pb2.CompareAndSwapRequest(key=key, expected_revision=expected, value=value)
        try:
            with domain_errors():
                answer = await self._coordination.CompareAndSwap(request, timeout=CALL_TIMEOUT_S)
        except Aborted:
            return None
        return answer.revision

    async def _publish_as(self, unconfirmed: PeerName | None) -> None:
        while unconfirmed:
            with contextlib.suppress(DomainError):
                if (await self.identity()).name == unconfirmed:
                    break
            await asyncio.sleep(_CONFIRM_S)
        await self._publisher.run()

    async def _follow_peers(self, listener: Listener) -> None:
        states = follow(
            "peers",
            self._gossip.WatchPeers,
            gossip_pb2.WatchPeersRequest(),
            event_decoder(_peer_item, lambda removed: PeerName.parse(removed.name)),
        )
        async with contextlib.aclosing(states):
            async for state in states:
                own = next((peer.name for peer in state.items.values() if peer.is_self), None)
                if own and own != self._own_name:
                    self._own_name = own
                    for topic in self._documents:
                        self._compare_own(topic)
                listener.on_peers(state.items)

    async def _follow_documents(self, topic: str, listener: Listener) -> None:
        snapshot = _SnapshotMark(
            event_decoder(
                _document_item, lambda removed: (PeerName.parse(removed.writer), removed.key)
            )
        )
        states = follow(
            f"documents {topic}",
            self._gossip.WatchDocuments,
            gossip_pb2.WatchDocumentsRequest(topic=topic),
            snapshot.decode,
            # If gossip has lost a document before its event, the new state is the same as the last.
            on_link=lambda is_current: self._compare_own(topic) if is_current else None,
        )
        async with contextlib.aclosing(states):
            async for state in states:
                self._documents[topic] = state.items
                self._compare_own(topic)
                # A restarted gossip has yet to learn some documents. So a document that its first
                # snapshot lacks was not withdrawn.
                gone = frozenset[DocumentKey]() if snapshot.take() else state.removed
                listener.on_documents(topic, state.items, state.changed, gone)

    async def _follow_entries(self, prefix: str, listener: Listener) -> None:
        states = follow(
            f"Coordination {prefix}",
            self._coordination.Watch,
            gossip_pb2.WatchRequest(prefix=prefix),
            event_decoder(lambda entry: (entry.key, (entry.revision, entry.value))),
        )
        async with contextlib.aclosing(states):
            async for state in states:
                for key in state.removed.intersection(OVERFLOW):
                    # Coordination has lost it, so its peers must be registered again.
                    listener.on_entry(key, 0, b"")
                for key in sorted(state.changed):
                    listener.on_entry(key, *state.items[key])

    def _compare_own(self, topic: str) -> None:
        items = self._documents[topic]
        if (own := self._own_name) is not None:
            self._publisher.compare(
                topic, lambda key: held.payload if (held := items.get((own, key))) else None
            )

    async def _receive(self, topic: str, listener: Listener) -> None:
        async with contextlib.aclosing(replication.messages(self._gossip, topic)) as messages:
            async for message in messages:
                with contextlib.suppress(ValueError):
                    listener.on_message(PeerName.parse(message.source), message.payload)


class _SnapshotMark:
    """Decodes messages, and notes whether a snapshot has begun since the last query."""

    def __init__(self, decode: Callable[[Any], Event[DocumentKey, Document] | None]) -> None:
        self._decode = decode
        self._seen = False

    def decode(self, message: Any) -> Event[DocumentKey, Document] | None:
        event = self._decode(message)
        self._seen |= isinstance(event, SnapshotStart)
        return event

    def take(self) -> bool:
        seen, self._seen = self._seen, False
        return seen


def _peer_item(message: gossip_pb2.Peer) -> tuple[PeerName, Peer]:
    name = PeerName.parse(message.name)
    return name, Peer(
        name,
        message.nickname,
        message.self,
        message.reachable,
        message.incarnation,
        message.node_uid,
        message.departed,
        message.collision,
    )


def _document_item(message: gossip_pb2.Document) -> tuple[DocumentKey, Document]:
    writer = PeerName.parse(message.writer)
    return (writer, message.key), Document(
        message.topic,
        writer,
        message.key,
        message.incarnation,
        message.version,
        message.payload,
    )
