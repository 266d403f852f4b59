"""A minimal link model: replicated documents and messages that are delayed, lost, doubled, cut off.

It keeps gossip's promises (one writer per document, the highest order wins, repair in the end) and
nothing more: no topology, no relays. Of two machines with one name that reach each other both are
told of it, and the peers refuse the copy.
"""

from __future__ import annotations

import random
from collections.abc import Iterable

from tests.sim.scheduler import Scheduler
from tests.sim_ipam.network import Links, Network
from tests.sim_ipam.replica import DocumentId, Listener, Replica, Stored, copy_of
from weave_ipam.core.values.documents import DocumentVersion, Message, PublishedValue
from weave_ipam.core.values.results import PeerInfo
from weave_model.peer import PeerName

# The time for which a peer remembers that another machine uses its name.
COLLISION_S = 150.0


class Mesh:
    """The documents of all peers, and those on their way."""

    def __init__(self, scheduler: Scheduler, rng: random.Random, links: Links) -> None:
        self.links = links
        # Whether the peers run on Nodes of Kubernetes.
        self.has_nodes = False
        self._network = Network(scheduler, rng, links)
        self.replicas = self._network.replicas
        self._scheduler = scheduler
        self._rng = rng
        # Two peers that had nothing new for each other, with their numbers of changes.
        self._repaired: dict[tuple[PeerName, PeerName], tuple[int, int]] = {}

    def add(self, name: PeerName, listener: Listener, original: Replica | None = None) -> Replica:
        """Starts a new peer. A copy of another machine has its name and its documents."""
        replica = Replica(name, listener)
        if original is not None:
            replica.machine = copy_of(name)
            replica.incarnation = original.incarnation + 1
            replica.documents = dict(original.documents)
            replica.removed = dict(original.removed)
            replica.heard_of = set(original.heard_of)
        self.replicas[replica.place] = replica
        # An earlier copy may have had the same place.
        self._repaired.clear()
        self._scheduler.after(self._repair_pause(), self._repair, replica)
        self.links_changed()
        return replica

    def start(self, replica: Replica) -> None:
        """Starts the gossip of a peer again, with its state."""
        replica.up = True
        replica.incarnation += 1
        self._network.refuse_copies()
        self._republish(replica)

    def stop(self, replica: Replica) -> None:
        """Stops the gossip of a peer."""
        replica.up = False
        self.links_changed()

    # The calls of ipam

    def publish(self, replica: Replica, topic: str, key: str, value: PublishedValue) -> None:
        document = (topic, replica.name, key)
        held = replica.documents.get(document)
        if held is not None and held.value == value:
            return
        version = held.order.version + 1 if held is not None else 1
        self._store(replica, document, Stored(DocumentVersion(replica.incarnation, version), value))

    def send(self, replica: Replica, to: PeerName, message: Message) -> None:
        for receiver in self.replicas.values():
            if receiver.name == to:
                self._network.transmit(
                    replica, receiver, receiver.listener.message_received, replica.name, message
                )

    def remove_peer(self, replica: Replica, victim: PeerName) -> None:
        """Removes a peer. Refuses it for a reachable peer, as gossip does."""
        if victim not in replica.noticed and victim != replica.name:
            known = self.replicas.get(victim)
            incarnation = max(
                (s.order.incarnation for (_, w, _), s in replica.documents.items() if w == victim),
                default=known.incarnation if known is not None else 0,
            )
            self._remove(replica, victim, incarnation)

    # Reachability

    def links_changed(self) -> None:
        """Every peer notices after some time which peers it reaches."""
        self._network.refuse_copies()
        for replica in self.replicas.values():
            self._scheduler.after(self._rng.random() * self.links.notice_s, self._notice, replica)

    def peers_of(self, replica: Replica) -> list[PeerInfo]:
        """Reports the peers to ipam, as gossip does."""
        collides = self._scheduler.now < replica.collides_until
        return [
            PeerInfo(
                other.name,
                nickname=f"node-{other.name[-1]}",
                reachable=other.name in replica.noticed or other is replica,
                incarnation=other.incarnation,
                node_uid=f"uid-{other.name}" if self.has_nodes else "",
                collision="another machine uses this identity"
                if collides and other is replica
                else "",
            )
            for other in self.replicas.values()
            if other is replica
            or (
                other.name in replica.heard_of
                and replica.removed.get(other.name, 0) < other.incarnation
            )
        ]

    def are_acquainted(self) -> bool:
        """Whether every running peer knows all peers that were in contact with this one."""
        names = set[PeerName]().union(*(replica.heard_of for replica in self.replicas.values()))
        return all(
            names <= {replica.name, *replica.heard_of}
            for replica in self.replicas.values()
            if replica.up
        )

    def has_heard(self, replica: Replica, topic: str, writer: PeerName) -> bool:
        """Whether a peer has, or has dropped, all documents of another one that any peer has."""
        return not any(
            replica.accepts(document, stored)
            for other in self.replicas.values()
            for document, stored in other.documents.items()
            if document[:2] == (topic, writer) and other.name != writer
        )

    def has_spread(self, replica: Replica, topic: str) -> bool:
        """Whether a peer that this one reaches has the newest version of its documents. Also if
        there is no other peer.
        """
        near = self._network.neighbours(replica)
        return len(self.replicas) == 1 or all(
            any(other.documents.get(document) == stored for other in near)
            for document, stored in replica.documents.items()
            if document[:2] == (topic, replica.name)
        )

    def _notice(self, replica: Replica) -> None:
        if not replica.up:
            return
        if self._network.twins(replica):
            replica.collides_until = self._scheduler.now + COLLISION_S
            self._scheduler.after(COLLISION_S, self._notice, replica)
        neighbours = self._network.neighbours(replica)
        if self.links.greets:
            for other in neighbours:
                if other.name not in replica.noticed:
                    self._exchange(replica, other)
        replica.noticed = frozenset([other.name for other in neighbours])
        self._hear_of(replica, replica.noticed)
        replica.listener.peers_changed(self.peers_of(replica))

    def _hear_of(self, replica: Replica, names: Iterable[PeerName]) -> None:
        news = set(names) - replica.heard_of - {replica.name}
        if not news:
            return
        replica.heard_of |= news
        replica.changes += 1
        replica.listener.peers_changed(self.peers_of(replica))
        self._network.spread(replica, self._hear_of, news)

    # Documents

    def _store(self, replica: Replica, document: DocumentId, stored: Stored) -> None:
        replica.documents[document] = stored
        replica.changes += 1
        replica.listener.document_received(document, stored)
        self._network.spread(replica, self._receive, document, stored)

    def _receive(self, replica: Replica, document: DocumentId, stored: Stored) -> None:
        if not replica.accepts(document, stored):
            return
        if document[1] == replica.name:
            # The mesh has a newer version of our own document.
            replica.incarnation = max(replica.incarnation, stored.order.incarnation + 1)
            replica.documents.setdefault(document, stored)
            self._republish(replica)
            return
        replica.documents[document] = stored
        replica.changes += 1
        replica.listener.document_received(document, stored)

    def _receive_removal(self, replica: Replica, victim: PeerName, incarnation: int) -> None:
        if replica.removed.get(victim, 0) < incarnation:
            self._remove(replica, victim, incarnation)

    def _remove(self, replica: Replica, victim: PeerName, incarnation: int) -> None:
        if victim == replica.name:
            if replica.incarnation <= incarnation:
                replica.incarnation = incarnation + 1
                self._republish(replica)
            return
        replica.removed[victim] = max(replica.removed.get(victim, 0), incarnation)
        replica.changes += 1
        gone = [
            document
            for document, stored in replica.documents.items()
            if document[1] == victim and stored.order.incarnation <= incarnation
        ]
        for document in gone:
            # The listener may have removed it in the meantime.
            if replica.documents.pop(document, None) is not None:
                replica.listener.document_removed(document)
        for other in self.replicas.values():
            if other is not replica:
                self._network.transmit(
                    replica, other, self._receive_removal, other, victim, incarnation
                )

    def _republish(self, replica: Replica) -> None:
        """Begins a new life. Its documents are newer than all earlier ones, and all peers learn of
        it.
        """
        for document, stored in list(replica.documents.items()):
            if document[1] == replica.name:
                order = DocumentVersion(replica.incarnation, stored.order.version + 1)
                self._store(replica, document, Stored(order, stored.value))
        self.links_changed()

    def _repair(self, replica: Replica) -> None:
        self._scheduler.after(self._repair_pause(), self._repair, replica)
        others = self._network.neighbours(replica) if replica.up else []
        if not others:
            return
        other = self._rng.choice(others)
        pair, changes = (replica.place, other.place), (replica.changes, other.changes)
        if self._repaired.get(pair) == changes:
            return
        self._exchange(replica, other)
        if changes == (replica.changes, other.changes):
            self._repaired[pair] = changes

    def _exchange(self, replica: Replica, other: Replica) -> None:
        """Each of two peers passes on what the other one lacks."""
        if self._is_equal(replica, other):
            return
        for giver, taker in ((replica, other), (other, replica)):
            self._hear_of(taker, (giver.name, *giver.heard_of))
            for victim, incarnation in list(giver.removed.items()):
                self._receive_removal(taker, victim, incarnation)
            held = taker.documents
            news = [item for item in giver.documents.items() if held.get(item[0]) is not item[1]]
            for document, stored in news:
                self._receive(taker, document, stored)

    def _is_equal(self, one: Replica, other: Replica) -> bool:
        return (
            one.documents == other.documents
            and one.removed == other.removed
            and one.heard_of | {one.name} == other.heard_of | {other.name}
        )

    def _repair_pause(self) -> float:
        return self.links.repair_s * (0.5 + self._rng.random())
