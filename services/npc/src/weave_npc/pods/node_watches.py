"""Follows the pods of single other nodes at the API server, while the rest comes from the mesh."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace

from weave_kubernetes.api import ApiClient, WatchEvent
from weave_kubernetes.freshness import CheckedFollower, Lapse
from weave_npc.cluster import objects
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.facts import Pod, PodKey
from weave_runtime.cancelling import cancel_until_done


class _NodePods:
    """Listens to the watch of one node.

    Its pods have keys of their own, as those of the mesh have. Two watches have no common order,
    and a late event must not replace a pod that has moved on to this node under its name.
    """

    def __init__(self, node: str, enforcement: Enforcement, on_event: Callable[[], None]) -> None:
        self._origin = f"node {node}"
        self._enforcement = enforcement
        self._on_event = on_event
        self._keys: set[PodKey] = set()
        self.is_listed = False

    def listed(self, items: list[Pod]) -> None:
        gone = self._keys - {self._put(pod) for pod in items}
        self.remove(gone)
        self.is_listed = True
        self._on_event()

    def changed(self, event: WatchEvent[Pod]) -> None:
        if event.kind == "DELETED":
            self.remove([event.item.key._replace(peer=self._origin)])
        else:
            self._put(event.item)
        self._on_event()

    def away(self) -> None:
        """The last known pods stay."""

    def remove(self, keys: Collection[PodKey] | None = None) -> None:
        """None: all."""
        for key in list(self._keys if keys is None else keys):
            self._keys.discard(key)
            self._enforcement.remove_pod(key)

    def _put(self, pod: Pod) -> PodKey:
        key = pod.key._replace(peer=self._origin)
        self._keys.add(key)
        self._enforcement.put_pod(replace(pod, key=key))
        return key


class NodeWatches:
    """Belongs to one event loop. `path_of` gives the path of the pods of a node."""

    def __init__(
        self,
        api: ApiClient,
        path_of: Callable[[str], str],
        enforcement: Enforcement,
        on_event: Callable[[], None],
        rng: random.Random,
    ) -> None:
        self._api = api
        self._path_of = path_of
        self._enforcement = enforcement
        self._on_event = on_event
        self._rng = rng
        self._watches: dict[str, tuple[_NodePods, CheckedFollower[Pod], asyncio.Task[None]]] = {}

    @property
    def listed(self) -> frozenset[str]:
        """The nodes whose pods are known."""
        return frozenset(node for node, (pods, _, _) in self._watches.items() if pods.is_listed)

    def lapses(self) -> Iterator[Lapse | None]:
        """That of each watch."""
        return (follower.lapse for _, follower, _ in self._watches.values())

    def start(self, nodes: Collection[str], tasks: asyncio.TaskGroup) -> None:
        """Watches these nodes, too."""
        for node in nodes:
            if node not in self._watches:
                pods = _NodePods(node, self._enforcement, self._on_event)
                path = self._path_of(node)
                follower = CheckedFollower(self._api, path, objects.pods(), pods, self._rng)
                self._watches[node] = pods, follower, tasks.create_task(follower.run())

    async def keep_only(self, nodes: Collection[str], hand_over: Callable[[], None]) -> None:
        """Ends the other watches. `hand_over` is called just before their pods are removed."""
        if ended := [node for node in self._watches if node not in nodes]:
            await cancel_until_done(*(self._watches[node][2] for node in ended))
            former = [self._watches.pop(node)[0] for node in ended]
            hand_over()
            for pods in former:
                pods.remove()
            self._on_event()
