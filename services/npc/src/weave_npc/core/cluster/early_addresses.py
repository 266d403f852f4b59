"""Corrects the addresses of pods from the API server by what their nodes publish.

The status of a pod gets its address some time after the ADD, and keeps it some time after the DEL.
Its node publishes both at once. A node speaks only for addresses that the ring gives to it, and
gives them only to pods that the API server has on that node. Labels never come from the mesh.

Nothing is stored about a pod while both sources agree.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from weave_model.prefix import Family, Prefix
from weave_model.ring import RingView
from weave_npc.core.cluster.world import World
from weave_npc.core.facts import Pod, PodKey

Addresses = tuple[Prefix, ...]
# By key and uid: the addresses that pods have lost at a DEL.
Retired = Mapping[tuple[PodKey, str], Addresses]


class News(NamedTuple):
    """The difference between two documents of a peer."""

    # The pods whose addresses have changed. A pod that is gone has none.
    addresses: Mapping[PodKey, Addresses]
    # The addresses that these pods have certainly lost.
    lost: Mapping[PodKey, Addresses]
    # Whether the new document has a pod at an address.
    lists: Callable[[PodKey, Prefix], bool]
    # All of the new document, because the reader may have seen no document with these pods.
    retired: Retired


class EarlyAddresses:
    """Calls `put` for each pod of another node whose addresses change by the mesh."""

    def __init__(self, world: World, put: Callable[[Pod], None], own_node: str) -> None:
        self._world = world
        self._put = put
        self._own_node = own_node
        self._rings: dict[Family, RingView] = {}
        # By peer: the published addresses that differ from the status.
        self._published: dict[str, dict[PodKey, Addresses]] = {}
        # By peer. The object of a pod may come later than the document.
        self._retired: dict[str, Retired] = {}
        self._lost: dict[PodKey, frozenset[Prefix]] = {}
        # The addresses in the status, for pods that have others in the world.
        self._reported: dict[PodKey, Addresses] = {}

    def corrected(self, pod: Pod) -> Pod:
        """Takes a new or changed object. Returns the pod as policies should know it."""
        former = self._world.pods.get(pod.key)
        if pod.node == self._own_node or (former is not None and former.uid != pod.uid):
            self.forget(pod.key)
        if pod.node == self._own_node:
            return pod
        self._lose_retired(pod)
        lost = self._lost.get(pod.key, ())
        addresses = tuple(each for each in pod.addresses if each not in lost)
        early = self._early(pod)
        # A status with quite other addresses is newer than the document.
        if not addresses or not set(early).isdisjoint(addresses):
            addresses = tuple(dict.fromkeys((*addresses, *early)))
        if addresses == pod.addresses:
            self._reported.pop(pod.key, None)
            return pod
        self._reported[pod.key] = pod.addresses
        return replace(pod, addresses=addresses)

    def forget(self, key: PodKey) -> None:
        """The object of a pod is gone."""
        self._lost.pop(key, None)
        self._reported.pop(key, None)

    def clear(self) -> None:
        """Forgets all that the mesh has said. The caller removes the pods of other nodes."""
        self._published, self._retired, self._lost, self._reported = {}, {}, {}, {}

    def learn_ring(self, ring: RingView) -> None:
        """Takes the changed ring of one family."""
        self._rings[ring.family] = ring
        self.look_again(*self._published, *self._retired)

    def look_again(self, *peers: str) -> None:
        """These peers may belong to other nodes now, or own other addresses."""
        self._correct([key for peer in peers for key in self._published.get(peer, ())])
        self._correct(key for peer in peers for key, _ in self._retired.get(peer, ()))

    def hear(self, peer: str, news: News) -> None:
        """Takes what a peer has published."""
        published, changed = self._published.setdefault(peer, {}), list(news.addresses)
        for key, addresses in news.addresses.items():
            pod = self._world.pods.get(key)
            if not addresses or (pod is not None and {*self._status(pod)} == {*addresses}):
                published.pop(key, None)
            else:
                published[key] = addresses
            own = self._owned(peer, addresses)
            if key in self._lost:
                self._lost[key] = self._lost[key].difference(own)
            self._lose(key, self._owned(peer, news.lost.get(key, ())))
            if pod is not None:
                changed += self._displace(pod, own, news)
        if not published:
            del self._published[peer]
        self._retired.pop(peer, None)
        if news.retired:
            self._retired[peer] = news.retired
        self._correct([*changed, *(key for key, _ in news.retired)])

    def _displace(self, pod: Pod, addresses: Addresses, news: News) -> Iterator[PodKey]:
        """Takes the published addresses of a pod from other pods, and yields these.

        The document may be old. So this needs a pod that exists, and a status that does not differ.
        """
        for address in {*addresses}.intersection(self._status(pod) or addresses):
            for other in self._world.pods_at(address):
                if not news.lists(other.key, address):
                    self._lose(other.key, (address,))
                    yield other.key

    def _early(self, pod: Pod) -> Addresses:
        node = self._world.nodes.get(pod.node)
        if node is None or pod.key not in (published := self._published.get(node.peer, {})):
            return ()
        if {*published[pod.key]} == {*pod.addresses}:
            del published[pod.key]
            return ()
        lost = self._lost.get(pod.key, ())
        return tuple(a for a in self._owned(node.peer, published[pod.key]) if a not in lost)

    def _lose(self, key: PodKey, addresses: Addresses) -> None:
        pod = self._world.pods.get(key)
        if pod is not None and addresses:
            # Earlier losses matter only while the status has them.
            earlier = self._lost.get(key, frozenset()).intersection(self._status(pod))
            self._lost[key] = earlier.union(addresses)

    def _lose_retired(self, pod: Pod) -> None:
        """The loss outlasts the entry: the pod's node may see the end of the object first."""
        node = self._world.nodes.get(pod.node)
        if node and (lost := self._retired.get(node.peer, {}).get((pod.key, pod.uid))):
            earlier = self._lost.get(pod.key, frozenset()).intersection(pod.addresses)
            self._lost[pod.key] = earlier.union(self._owned(node.peer, lost))

    def _correct(self, keys: Iterable[PodKey]) -> None:
        for key in keys:
            pod = self._world.pods.get(key)
            if pod is None or pod.node == self._own_node:
                continue
            corrected = self.corrected(replace(pod, addresses=self._status(pod)))
            if corrected.addresses != pod.addresses:
                self._put(corrected)

    def _status(self, pod: Pod) -> Addresses:
        return self._reported.get(pod.key, pod.addresses)

    def _owned(self, peer: str, addresses: Iterable[Prefix]) -> Addresses:
        return tuple(
            each
            for each in addresses
            if (ring := self._rings.get(each.family)) and str(ring.owner_of(each)) == peer
        )
