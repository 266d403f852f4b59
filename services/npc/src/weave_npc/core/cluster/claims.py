"""Decides which pods of other nodes are accepted. A node may only publish
pods at its own addresses."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import RingView
from weave_npc.core.facts import Pod, PodKey


class Difference(NamedTuple):
    """Pods that are new or have changed, and pods that are gone."""

    came: list[Pod]
    went: list[PodKey]


class Foreign(NamedTuple):
    """Addresses that a peer publishes for its pods and does not own: how many, and the first."""

    number: int
    first: Prefix


class Claims:
    """The documents of all peers, checked against the address ring.

    `read` returns the pods of a document, and none if it is unreadable. Only the bytes of a
    document and its accepted pods are stored.
    """

    def __init__(self, read: Callable[[PeerName, bytes], Sequence[Pod]]) -> None:
        self._read = read
        self._documents: dict[PeerName, bytes] = {}
        self._owned: dict[Family, dict[PeerName, tuple[Prefix, ...]]] = {}
        self._believed: dict[PeerName, dict[PodKey, Pod]] = {}
        self._admitted: frozenset[PeerName] | None = None
        # Peers that are not admitted, and whose entry in `foreign` is not worked out.
        self._unchecked: set[PeerName] = set()
        self.foreign: dict[PeerName, Foreign] = {}

    def admit(self, peers: frozenset[PeerName] | None) -> Difference:
        """Accepts pods only from these peers. None: from all, as at the start."""
        before, self._admitted = self._admitted, peers
        if before is None or peers is None:
            return self._judge(() if before is peers else list(self._documents))
        return self._judge(before ^ peers)

    def owns_all(self, peer: PeerName) -> bool:
        """Whether a peer owns each address of its document, also if it is not admitted."""
        if peer in self._unchecked:
            self._unchecked.remove(peer)
            self._believable(peer)
        return bool(self._owned) and peer not in self.foreign

    def hear(self, peer: PeerName, document: bytes | None) -> Difference:
        """Takes the document of a peer. None: the peer has none any more."""
        if document is None:
            self._documents.pop(peer, None)
        else:
            self._documents[peer] = document
        return self._judge([peer])

    def learn_ring(self, ring: RingView) -> Difference:
        """Takes the changed ring of one family."""
        owned: defaultdict[PeerName, tuple[Prefix, ...]] = defaultdict(tuple)
        for block in ring.blocks:
            owned[block.owner] += (block.prefix,)
        before = self._owned.get(ring.family, {})
        self._owned[ring.family] = dict(owned)
        peers = before.keys() | owned.keys()
        return self._judge(peer for peer in peers if before.get(peer) != owned.get(peer))

    def _judge(self, peers: Iterable[PeerName]) -> Difference:
        difference = Difference([], [])
        for peer in peers:
            before = self._believed.pop(peer, {})
            self.foreign.pop(peer, None)
            self._unchecked.discard(peer)
            after = {}
            if self._admitted is None or peer in self._admitted:
                after = self._believable(peer)
            elif peer in self._documents:
                self._unchecked.add(peer)
            if after:
                self._believed[peer] = after
            difference.came.extend(pod for key, pod in after.items() if before.get(key) != pod)
            difference.went.extend(key for key in before if key not in after)
        return difference

    def _believable(self, peer: PeerName) -> dict[PodKey, Pod]:
        document = self._documents.get(peer)
        if document is None or not self._owned:
            return {}
        blocks = [block for owned in self._owned.values() for block in owned.get(peer, ())]
        believable: dict[PodKey, Pod] = {}
        foreign: list[Prefix] = []
        for pod in self._read(peer, document):
            own = tuple(each for each in pod.addresses if _is_in(blocks, each))
            if own == pod.addresses:
                believable[pod.key] = pod
                continue
            foreign += (each for each in pod.addresses if each not in own)
            if own:
                believable[pod.key] = replace(pod, addresses=own)
        if foreign:
            self.foreign[peer] = Foreign(len(foreign), foreign[0])
        return believable


def _is_in(blocks: list[Prefix], address: Prefix) -> bool:
    return any(block.contains(address) for block in blocks)
