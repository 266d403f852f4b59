"""The pods of other nodes. For each node, the newer of two sources counts.

When a watch ends, its objects stay in force until the node publishes a later version. So a change
of the source never goes back in time, and never leaves a gap.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_npc.core.pods.addresses import corrected, held, identity, listed
from weave_npc.core.pods.documents import Document, Documents
from weave_npc.core.pods.marks import Mark, Marks, joined, without
from weave_npc.core.pods.watches import ALL, Doubt
from weave_policy.facts import Node, Pod, PodKey

Pods = dict[PodKey, Pod]


class PodSource(enum.Enum):
    """The source of the pods of other nodes."""

    AUTO = "auto"
    API = "api"
    MESH = "mesh"


class Snapshot(NamedTuple):
    """All pods of a node at the API server, as of a version."""

    pods: Pods
    version: int


class OtherPods:
    """The directory writes the attributes without an underscore, and then calls `settle`."""

    def __init__(
        self, source: PodSource, nodes: Mapping[str, Node], documents: Documents, marks: Marks
    ) -> None:
        self._trusts_all = source is PodSource.MESH
        self._nodes = nodes
        self._documents = documents
        self._marks = marks
        self.takes_labels = self._trusts_all
        # The scopes whose watches have delivered.
        self.listed: set[str] = set()
        self.snapshots: dict[str, Snapshot] = {}
        self.reached: set[PeerName] = set()
        # The peers whose agents say that their npc does not answer.
        self.away: set[PeerName] = set()
        self.in_force: dict[str, Pods] = {}
        self.doubts: dict[str, Doubt] = {}

    def is_watched(self, node: str) -> bool:
        """Whether events of the API server keep its snapshot current."""
        return ALL in self.listed or node in self.listed

    def peer_of(self, node: Node) -> str:
        """The peer that speaks for a node. A small cluster does not keep the annotation current."""
        named = str(node.publisher or "")
        return (named or node.peer) if self.takes_labels else (node.peer or named)

    def settle(self, node: str) -> Pods:
        """Works out the pods of a node, and returns those that were in force before."""
        before, mark, documents = self.in_force.pop(node, {}), self._marks[node], self._documents
        document, snapshot = self._own_document(node), self.snapshots.get(node)
        document = None if document and document.is_behind else document
        may_read = self.takes_labels and not self.is_watched(node)
        if may_read and not self._trusts_all and node not in self._nodes:
            self.snapshots.pop(node, None)
            pods: Pods = {}
        elif may_read and self._may_replace(node, snapshot):
            self.snapshots.pop(node, None)
            pods, mark = self._from_documents(node, document, mark)
        elif snapshot is not None and snapshot.version >= mark.version:
            pods, mark = self._from_snapshot(snapshot, document, mark, before)
            if may_read and document and _facts(documents.pods(document)) == _facts(pods.values()):
                mark = mark._replace(agreed=document.stamp)
        else:
            pods, mark = before, mark._replace(lost=joined(mark.lost, documents.retired(document)))
        self._marks[node] = mark
        if pods:
            self.in_force[node] = pods
        self.judge(node)
        return before

    def note_losses(self, former: Document, present: Document) -> None:
        """An address that a node no longer lists is lost, also if the node does not say so."""
        node, documents = present.head.node, self._documents
        if node not in self.snapshots or present is not self._own_document(node):
            return
        had, has, more = documents.listing(former), documents.listing(present), {}
        for pod in self.snapshots[node].pods.values():
            old, new = (each.get(pod.key[:2], (0, ()))[1] for each in (had, has))
            if old != new and (new or not present.head.is_partial):
                more[identity(pod)] = documents.owned(present.peer, without(old, new))
        self._marks.lose(node, more)

    def displace(self, holders: Sequence[Pod], address: Prefix, own_node: str) -> set[str]:
        """Takes an address from the pods of nodes that do not own it, and returns these nodes."""
        losers = [pod for pod in holders if pod.node != own_node and not self._owns(pod, address)]
        has_owner, nodes = len(losers) < len(holders), set()
        for pod in (each for each in losers if has_owner and each.node in self.snapshots):
            if self._marks.lose(pod.node, {identity(pod): (address,)}):
                nodes.add(pod.node)
        return nodes

    def judge(self, node: str) -> None:
        """Works out whether a node is in doubt."""
        self.doubts.pop(node, None)
        if self.takes_labels and (doubt := self._doubt(node)):
            self.doubts[node] = doubt

    def _doubt(self, name: str) -> Doubt | None:
        document, node = self._own_document(name), self._nodes.get(name)
        if node and document and name not in self.snapshots and not self._is_recent(document):
            return Doubt.LATE if document.is_behind else Doubt.WRONG
        if node is None or self._trusts_all:
            is_lost = node and not document and any(self._marks[self.peer_of(node)].newest)
            return Doubt.LATE if is_lost else None
        if node.is_kubelet_silent:
            return Doubt.WRONG
        if node.publisher is None:
            # A node that joins starts no pods until its agent runs.
            has_pods = any(pod.addresses for pod in self.in_force.get(name, {}).values())
            return Doubt.UNRELIABLE if has_pods or not node.is_kubelet_unready else None
        if document is None or document.peer != node.publisher:
            return Doubt.LATE
        if document.head.is_partial or document.head.is_outdated or document.peer in self.away:
            return Doubt.WRONG
        if node.is_agent_unready:
            return Doubt.UNRELIABLE
        is_late = document.is_behind or document.is_lost or document.peer not in self.reached
        return Doubt.LATE if is_late or not self._documents.is_whole(document) else None

    def _own_document(self, name: str) -> Document | None:
        """That of the node's own peer. Any member can claim to describe the node."""
        node, found = self._nodes.get(name, Node(name)), self._documents.of_node(name)
        own = next((each for each in found if str(each.peer) == self.peer_of(node)), None)
        if own is None and self._trusts_all:
            return max(found, key=lambda each: each.head.version, default=None)
        return own

    def _owns(self, pod: Pod, address: Prefix) -> bool:
        document = self._own_document(pod.node)
        return bool(document and self._documents.owned(document.peer, [address]))

    def _is_recent(self, document: Document) -> bool:
        """Whether it is not older than the pods in force."""
        version, mark = document.head.version, self._marks[document.head.node]
        is_recent = version >= mark.version or document.stamp == mark.agreed
        return is_recent and not document.is_behind

    def _may_replace(self, node: str, snapshot: Snapshot | None) -> bool:
        document = self._own_document(node)
        if document is None or not self._is_recent(document):
            return document is None and self._trusts_all
        version = document.head.version
        if self._trusts_all:
            return snapshot is None or version > snapshot.version
        if document.peer != self._nodes[node].publisher:
            return False
        return not snapshot or (version > snapshot.version and self._documents.is_whole(document))

    def _from_documents(self, node: str, own: Document | None, mark: Mark) -> tuple[Pods, Mark]:
        counted = (
            each
            for each in self._documents.of_node(node)
            if each is own or (self._trusts_all and self._is_recent(each))
        )
        pods = {pod.key: pod for each in counted for pod in self._documents.pods(each)}
        lost = self._documents.retired(own) if own else mark.lost
        version = max(mark.version, own.head.version if own else 0)
        return pods, mark._replace(version=version, lost=lost)

    def _from_snapshot(
        self, snapshot: Snapshot, document: Document | None, mark: Mark, before: Pods
    ) -> tuple[Pods, Mark]:
        if document is None and not mark.lost:
            return dict(snapshot.pods), Mark(snapshot.version, contradicted=mark.contradicted)
        pods, listing = snapshot.pods.values(), self._documents.listing(document)
        owned = partial(self._documents.owned, document.peer) if document else tuple
        # A loss outlasts its entry in the document, whose writer may see the end of a pod first.
        earlier = {
            identity(pod): without(had, owned(listed(pod, listing)))
            for pod in pods
            if (had := mark.lost.get(identity(pod)))
        }
        lost = joined(self._documents.retired(document), earlier)
        if document and document.head.version < mark.contradicted:
            # A contradicted document gives no more addresses.
            listing = held(before, listing)
        found, is_contradicted = corrected(pods, lost, listing, owned)
        contradicted = snapshot.version if is_contradicted else mark.contradicted
        return found, Mark(snapshot.version, lost, contradicted=contradicted)


def _facts(pods: Iterable[Pod]) -> object:
    return {p.key[:2]: (p.labels, p.addresses, p.ports) for p in pods if p.addresses}
