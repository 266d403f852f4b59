"""Keeps the watches that the directory wants, and gives it their events.

Pods with hostNetwork stay here. No policy applies to them, and only warnings need them.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Iterator

from weave_kubernetes.api import ApiClient, WatchEvent, with_query
from weave_kubernetes.freshness import CheckedFollower
from weave_npc.cluster import objects
from weave_npc.core.pods.directory import PodDirectory
from weave_policy.facts import Pod, PodKey
from weave_runtime.tasks.cancelling import cancel_until_done

PODS = "/api/v1/pods"
# The API server itself says that a pod is gone as soon as it has completed.
_RUNNING = "status.phase!=Succeeded,status.phase!=Failed"
# Other nodes rely on the watch of this node's pods. If it hangs, it fails 10 s after this time.
WATCH_S = 32
# If the network is broken, no refusal arrives. cni-shim gives the whole admission 10 s.
FETCH_S = 3.0


class ApiWatches:
    """Belongs to one event loop. Calls `on_event` after each event."""

    def __init__(
        self,
        api: ApiClient,
        directory: PodDirectory,
        on_event: Callable[[], None],
        rng: random.Random,
    ) -> None:
        self._api = api
        self._directory = directory
        self._on_event = on_event
        self._rng = rng
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._watches: dict[str, _Watch] = {}
        self.followers: dict[str, CheckedFollower[objects.SeenPod]] = {}

    def host_pods(self) -> Iterator[Pod]:
        """The pods with hostNetwork of the nodes that are watched, which include this one."""
        return (pod for watch in self._watches.values() for pod in watch.host_pods.values())

    async def update(self, tasks: asyncio.TaskGroup) -> None:
        """Starts and ends watches."""
        wanted = self._directory.wanted
        for scope in wanted.keys() - self.followers.keys():
            watch = self._watches[scope] = _Watch(scope, self._directory, self._on_event)
            path = with_query(PODS, {"fieldSelector": _selector(scope)})
            is_own = scope == self._directory.node
            codec, lasts_s = objects.pods(are_remote=not is_own), WATCH_S if is_own else 0
            self.followers[scope] = watch.follower = CheckedFollower(
                self._api, path, codec, watch, self._rng, after=wanted[scope], lasts_s=lasts_s
            )
            self._tasks[scope] = tasks.create_task(watch.follower.run())
        for scope in self.followers.keys() - wanted.keys():
            del self.followers[scope], self._watches[scope]
            await cancel_until_done(self._tasks.pop(scope))

    async def fetch(self, key: PodKey) -> None:
        """Asks for a pod of this node whose event has not come. Raises ApiAway and ApiRefused."""
        # The same selection as that of the watch, which reports the end of the pod.
        selector = f"metadata.name={key.name},{_selector(self._directory.node)}"
        query = {"fieldSelector": f"{selector},spec.hostNetwork=false"}
        path = with_query(f"/api/v1/namespaces/{key.namespace}/pods", query)
        try:
            async with asyncio.timeout(FETCH_S):
                found, version = await self._api.pages(path, objects.pods().page)
        except TimeoutError as error:
            raise self._api.away(error) from error
        for pod, _ in found:
            self._directory.fetched(pod, int(version))


class _Watch:
    """The listener of one scope."""

    follower: CheckedFollower[objects.SeenPod]

    def __init__(self, scope: str, directory: PodDirectory, on_event: Callable[[], None]) -> None:
        self._scope = scope
        self._directory = directory
        self._on_event = on_event
        self.host_pods: dict[PodKey, Pod] = {}

    def listed(self, items: list[objects.SeenPod]) -> None:
        self.host_pods = {pod.key: pod for pod, is_on_host in items if is_on_host}
        pods = [pod for pod, is_on_host in items if not is_on_host]
        self._directory.listed(self._scope, pods, self.follower.version)
        self._on_event()

    def changed(self, event: WatchEvent[objects.SeenPod]) -> None:
        (pod, is_on_host), is_deleted = event.item, event.kind == "DELETED"
        if not is_on_host:
            self._directory.changed(self._scope, pod, int(event.version), is_deleted=is_deleted)
        elif is_deleted:
            self.host_pods.pop(pod.key, None)
        else:
            self.host_pods[pod.key] = pod
        self._on_event()

    def away(self) -> None:
        """The last known pods stay."""


def _selector(scope: str) -> str:
    return f"{_RUNNING},spec.nodeName={scope}" if scope else _RUNNING
