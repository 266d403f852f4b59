"""The newest document of each peer, and the ring that says which addresses it may describe."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple, Protocol

from weave_model.errors import Invalid
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import RingView
from weave_npc.core.pods.marks import NOTHING, Addresses, Lost, Marks, Stamp, joined, without
from weave_policy.facts import Pod

# By namespace and name: the checksum of the uid, and the addresses.
Listing = Mapping[tuple[str, str], tuple[int, Addresses]]


class Head(NamedTuple):
    """A document without its pods. documents.proto describes the fields."""

    node: str = ""
    version: int = 0
    is_partial: bool = False
    is_outdated: bool = False
    non_pods: Addresses = ()
    retired: Lost = NOTHING


class Reader(Protocol):
    """Decodes payloads. `head` and `pods` raise Invalid."""

    def head(self, payload: bytes) -> Head: ...

    def pods(self, peer: PeerName, payload: bytes) -> list[Pod]: ...

    def listing(self, payload: bytes) -> Listing: ...


@dataclass(slots=True)
class Document:
    """Only the payload is kept of its pods."""

    peer: PeerName
    stamp: Stamp
    payload: bytes
    head: Head
    # It is older than one from before a restart, so it says nothing.
    is_behind: bool
    # Gossip has lost it. It counts while its peer owns addresses.
    is_lost: bool = False
    # The addresses of its pods that the peer does not own. None: not worked out yet.
    foreign: Addresses | None = None


class Documents:
    """Each input returns the nodes that its documents claim to describe."""

    def __init__(self, reader: Reader, marks: Marks) -> None:
        self._reader = reader
        self._marks = marks
        self._of_node: dict[str, tuple[PeerName, ...]] = {}
        self._owned: dict[Family, dict[PeerName, Addresses]] = {}
        self.of_peer: dict[PeerName, Document] = {}
        self.rings: dict[Family, RingView] = {}
        # Why documents cannot be read. The shell takes the entries.
        self.unread: dict[PeerName, tuple[Stamp, str]] = {}

    @property
    def foreign(self) -> dict[PeerName, Addresses]:
        """The addresses that peers publish for their pods and do not own."""
        return {peer: each.foreign for peer, each in self.of_peer.items() if each.foreign}

    def of_node(self, node: str) -> list[Document]:
        """Those that claim to describe a node."""
        return [self.of_peer[peer] for peer in self._of_node.get(node, ())]

    def nodes_of(self, peers: Iterable[PeerName]) -> set[str]:
        """The nodes that these peers claim to describe."""
        return {self.of_peer[peer].head.node for peer in peers if peer in self.of_peer}

    def hear(self, peer: PeerName, stamp: Stamp, payload: bytes) -> set[str]:
        """Takes a document, unless a newer one is known: gossip may have restarted."""
        if (known := self.of_peer.get(peer)) and stamp < known.stamp:
            known.is_lost = True
            return {known.head.node}
        nodes, head, mark = self._forget(peer), Head(is_partial=True), self._marks[str(peer)]
        try:
            head = self._reader.head(payload)
        except Invalid as error:
            self.unread[peer] = stamp, str(error)
        self.of_peer[peer] = Document(peer, stamp, payload, head, stamp < mark.newest)
        self._of_node[head.node] = (*self._of_node.get(head.node, ()), peer)
        self._marks[str(peer)] = mark._replace(newest=max(stamp, mark.newest))
        return nodes | {head.node}

    def lose(self, peer: PeerName) -> set[str]:
        """Gossip has no document of a peer any more."""
        if peer not in self.of_peer or not self._blocks(peer):
            return self._forget(peer)
        self.of_peer[peer].is_lost = True
        return self.nodes_of([peer])

    def learn_ring(self, ring: RingView) -> set[str]:
        """Takes the changed ring of one family."""
        owned: defaultdict[PeerName, Addresses] = defaultdict(tuple)
        for block in ring.blocks:
            owned[block.owner] += (block.prefix,)
        before = self._owned.get(ring.family, {})
        self.rings[ring.family], self._owned[ring.family] = ring, dict(owned)
        peers = [p for p in self.of_peer if not before or before.get(p) != owned.get(p)]
        nodes = self.nodes_of(peers)
        for peer in peers:
            self.of_peer[peer].foreign = None
            if self.of_peer[peer].is_lost:
                self.lose(peer)
        return nodes

    def owned(self, peer: PeerName, addresses: Iterable[Prefix]) -> Addresses:
        """Those of these addresses that the ring gives to a peer."""
        blocks = self._blocks(peer)
        return tuple(each for each in addresses if any(block.contains(each) for block in blocks))

    def listing(self, document: Document | None) -> Listing:
        """The addresses of its pods, as published."""
        return self._reader.listing(document.payload) if document else {}

    def retired(self, document: Document | None) -> Lost:
        """The addresses that its pods have lost, as far as its peer owns them."""
        named = document.head.retired if document else {}
        return joined({}, {k: self.owned(document.peer, v) for k, v in named.items() if document})

    def pods(self, document: Document) -> list[Pod]:
        """Its pods, at the addresses that its peer owns."""
        peer, believed, foreign = document.peer, [], list[Prefix]()
        try:
            published = self._reader.pods(peer, document.payload) if self.rings else []
        except Invalid as error:
            self.unread[peer], published = (document.stamp, str(error)), []
            document.head = document.head._replace(is_partial=True)
        for pod in published:
            if (own := self.owned(peer, pod.addresses)) != pod.addresses:
                foreign += without(pod.addresses, own)
            if own:
                believed.append(pod if own == pod.addresses else replace(pod, addresses=own))
        document.foreign = tuple(foreign)
        return believed

    def is_whole(self, document: Document) -> bool:
        """Whether it gives all pods of its node. The ring may be late with a new block."""
        if document.foreign is None:
            self.pods(document)
        return bool(self.rings) and not document.foreign and not document.head.is_partial

    def _blocks(self, peer: PeerName) -> list[Prefix]:
        return [block for owned in self._owned.values() for block in owned.get(peer, ())]

    def _forget(self, peer: PeerName) -> set[str]:
        nodes = self.nodes_of([peer])
        self.of_peer.pop(peer, None)
        for node in nodes:
            if others := tuple(each for each in self._of_node.pop(node) if each != peer):
                self._of_node[node] = others
        return nodes
