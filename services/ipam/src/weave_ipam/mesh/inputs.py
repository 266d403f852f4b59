"""Passes changes from gossip and Coordination to the core.

It also stores the ring documents of other peers. After a restart of the whole node, the ring is
known before the first link of the mesh is up. So the router removes no route.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from itertools import chain
from pathlib import Path

from weave_ipam.codec import fence_book
from weave_ipam.codec.coordination import decode_genesis, decode_returns, marker_of
from weave_ipam.codec.documents import decode_document
from weave_ipam.codec.messages import decode_message
from weave_ipam.core.values.documents import (
    TOPIC_PAXOS,
    TOPIC_RING,
    TOPIC_SPACE,
    UNVERSIONED,
    DocumentValue,
    DocumentVersion,
    Registration,
    Unreadable,
    family_of_key,
)
from weave_ipam.core.values.results import PeerInfo
from weave_ipam.driver.owner import Owner
from weave_ipam.mesh import message_traces
from weave_ipam.mesh.effect_runner import genesis_key
from weave_ipam.mesh.gossip_client import Document, DocumentKey, Peer
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_model.ring import Epoch, RingDocument
from weave_runtime.store import unreadable

TOPICS = (TOPIC_RING, TOPIC_PAXOS, TOPIC_SPACE)
SEEN = "seen"
# Messages that wait for their turn. The core asks again for lost ones.
MAX_MESSAGES = 1024

log = logging.getLogger(__name__)


def seen_key(writer: PeerName, key: str) -> str:
    """The store's key for a ring document of another peer."""
    return f"{SEEN}/{key}/{writer}"


def seen_documents(entries: Mapping[str, bytes]) -> dict[DocumentKey, bytes]:
    """The ring documents of other peers in the store. Damaged ones are left out."""
    found = {}
    for entry, payload in entries.items():
        kind, _, rest = entry.partition("/")
        key, _, writer = rest.partition("/")
        if kind == SEEN and family_of_key(key) is not None:
            try:
                found[PeerName.parse(writer), key] = payload
            except ValueError:
                log.warning("ignored a damaged entry of the store", extra={"entry": entry})
    return found


def _is_older(payload: bytes, epoch: Epoch) -> bool:
    document = decode_document(TOPIC_RING, payload)
    return isinstance(document, RingDocument) and document.epoch < epoch


def _info(peer: Peer) -> PeerInfo:
    return PeerInfo(
        peer.name, peer.nickname, peer.reachable, peer.incarnation, peer.node_uid, peer.collision
    )


class MeshInputs:
    """Receives changes from gossip and posts them to the owner."""

    def __init__(
        self,
        owner: Owner,
        name: PeerName,
        ring_known: Callable[[], None],
        fail: Callable[[str], None],
        state_dir: Path | None = None,
    ) -> None:
        self._state_dir = state_dir
        self._owner = owner
        self._gossip = owner.allocator.gossip
        self._coordination = owner.allocator.coordination
        self._name = name
        self._ring_known = ring_known
        self._fail = fail
        self._messages = 0
        # Nicknames for the texts of the status.
        self.peers: dict[PeerName, Peer] = {}
        self._infos: dict[PeerName, PeerInfo] = {}
        # The nicknames of all peers that have registered in Coordination.
        self.registered: dict[PeerName, str] = {}
        self._marker = 0
        self._returns: dict[str, tuple[Registration, ...]] = dict.fromkeys(
            (fence_book.RETURNS, *fence_book.OVERFLOW), ()
        )

    def replay(self, seen: Mapping[DocumentKey, bytes], ended: Mapping[PeerName, Epoch]) -> None:
        """Passes the documents from before the restart to the core, and deletes those of `ended`
        lives. Gossip may have dropped these while ipam was down."""
        for (writer, key), payload in seen.items():
            if writer in ended and _is_older(payload, ended[writer]):
                self._owner.remember(seen_key(writer, key), None)
            elif writer != self._name:
                self._post_document(TOPIC_RING, writer, key, payload, UNVERSIONED)

    def on_peers(self, peers: Mapping[PeerName, Peer]) -> None:
        """All peers that gossip knows now."""
        own = next((peer.name for peer in peers.values() if peer.is_self), self._name)
        if own != self._name:
            self._fail(f"gossip's peer name is {own}, but this process started as {self._name}")
            return
        self._infos = {
            name: self._infos[name] if self.peers.get(name) is peer else _info(peer)
            for name, peer in peers.items()
        }
        self.peers = dict(peers)
        infos = self._infos.values()
        self._owner.post(lambda now: self._gossip.peers_changed(infos, now), "peers")

    def on_documents(
        self,
        topic: str,
        items: Mapping[DocumentKey, Document],
        changed: Collection[DocumentKey],
        removed: Collection[DocumentKey],
    ) -> None:
        """Documents of a topic are new, changed or removed."""
        for writer, key in changed:
            document = items[writer, key]
            version = DocumentVersion(document.incarnation, document.version)
            value = self._post_document(topic, writer, key, document.payload, version)
            if topic == TOPIC_RING and writer != self._name and not isinstance(value, Unreadable):
                self._owner.remember(seen_key(writer, key), document.payload)
        for writer, key in removed:
            self._post_removal(topic, writer, key)
            if topic == TOPIC_RING:
                self._owner.remember(seen_key(writer, key), None)
        self._owner.post(lambda now: self._synced(topic, now), ("synced", topic))

    def on_message(self, source: PeerName, payload: bytes) -> None:
        """A peer has sent a message."""
        if self._messages >= MAX_MESSAGES:
            return
        try:
            message = decode_message(payload)
        except ValueError as error:
            log.warning("ignored an invalid message", extra={"peer": source, "reason": str(error)})
            return
        if message is None:
            return

        def deliver(now: float) -> None:
            self._messages -= 1
            with message_traces.answering(source, payload):
                self._gossip.message_received(source, message, now)

        self._messages += 1
        self._owner.post(deliver)

    def on_entry(self, key: str, _revision: int, value: bytes) -> None:
        """A key of Coordination has another value."""
        try:
            if key == fence_book.key_of(self._name):
                self._post_fence(value)
            elif key.startswith(fence_book.PREFIX):
                fence_book.find(value, self._name)  # This finds a damaged value.
            if key in self._returns:
                self._post_registrations(key, value)
            for family in Family:
                if key == genesis_key(family):
                    self._post_genesis(family, value)
        except ValueError as error:
            log.warning(
                "ignored an invalid entry of Coordination", extra={"key": key, "reason": str(error)}
            )
            # The entry stays in Coordination. The copy makes the status report it.
            if self._state_dir:
                with suppress(OSError):
                    unreadable.keep(self._state_dir, f"coordination/{key}", value, str(error))

    def _post_fence(self, value: bytes) -> None:
        fence = fence_book.find(value, self._name)
        if fence is not None:
            self._owner.post(lambda now: self._coordination.own_fence_seen(fence, now), "fence")

    def _post_registrations(self, key: str, value: bytes) -> None:
        self._returns[key] = decode_returns(value)
        if key == fence_book.RETURNS:
            self._marker = marker_of(value)
        found = fence_book.valid(chain(*self._returns.values()), self._marker)
        self.registered = {each.peer: each.nickname for each in found}
        self._owner.post(lambda now: self._coordination.peers_registered(found, now), "registered")

    def _post_genesis(self, family: Family, value: bytes) -> None:
        genesis = decode_genesis(value)
        self._owner.post(
            lambda now: self._coordination.genesis_agreed(family, genesis, now), genesis_key(family)
        )

    def _post_document(
        self, topic: str, writer: PeerName, key: str, payload: bytes, version: DocumentVersion
    ) -> DocumentValue:
        value = decode_document(topic, payload)
        self._owner.post(
            lambda now: self._gossip.document_received(topic, writer, key, value, now, version),
            ("document", topic, writer, key),
        )
        return value

    def _post_removal(self, topic: str, writer: PeerName, key: str) -> None:
        self._owner.post(
            lambda now: self._gossip.document_removed(topic, writer, key, now),
            ("document", topic, writer, key),
        )

    def _synced(self, topic: str, now: float) -> None:
        self._gossip.documents_synced(topic, now)
        if topic == TOPIC_RING:
            self._ring_known()
