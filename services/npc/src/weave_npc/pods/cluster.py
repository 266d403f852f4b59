"""Follows the objects that policies need: pods, namespaces, nodes and policies."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable, Hashable
from typing import Any, Generic, TypeVar

from weave_kubernetes.api import ApiClient, WatchEvent, with_query
from weave_kubernetes.follower import Codec
from weave_kubernetes.freshness import CheckedFollower, Lapse
from weave_npc.cluster import objects
from weave_npc.cluster.node_addresses import NodeAddresses
from weave_npc.cluster.objects import FoundPolicy
from weave_npc.config import Config, PodSource
from weave_npc.core.cluster.early_addresses import EarlyAddresses
from weave_npc.core.cluster.source_choice import LARGE
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.facts import Pod, PodKey
from weave_npc.pods.admission import Admission
from weave_npc.pods.node_watches import NodeWatches
from weave_npc.policies.cluster_policies import RESOURCE, ClusterPolicies
from weave_npc.policies.policies import Policies
from weave_runtime.cancelling import cancel_until_done

T = TypeVar("T")

PODS = "/api/v1/pods"
# The API server itself says that a pod is gone as soon as it has completed.
_RUNNING = "status.phase!=Succeeded,status.phase!=Failed,spec.hostNetwork=false"
NAMESPACES = "/api/v1/namespaces"
NODES = "/api/v1/nodes"
NETWORK_POLICIES = "/apis/networking.k8s.io/v1/networkpolicies"
# If the network is broken, no refusal arrives. cni-shim gives the whole admission 10 s.
FETCH_S = 3.0
# A broken watch is usually back within this time, and nothing is lost.
STALE_AFTER_S = 5.0


class Kind(Generic[T]):
    """The keys of all objects of one kind, and the functions that take new and deleted ones."""

    def __init__(
        self, key: Callable[[T], Hashable], put: Callable[[T], None], remove: Callable[[Any], None]
    ) -> None:
        self._key = key
        self._put = put
        self._remove = remove
        # A dictionary that is made at once takes a third of the memory of a set.
        self._known: dict[Hashable, None] = {}
        self.is_listed = False

    def listed(self, items: list[T]) -> None:
        """All objects, at the start or after a gap."""
        keys = dict.fromkeys(map(self._key, items))
        for key in self._known.keys() - keys.keys():
            self._remove(key)
        for item in items:
            self._put(item)
        self._known = keys
        self.is_listed = True

    def changed(self, event: WatchEvent[T]) -> None:
        """One object."""
        key = self._key(event.item)
        if event.kind == "DELETED":
            self._known.pop(key, None)
            self._remove(key)
        else:
            self._known[key] = None
            self._put(event.item)


class _Announced(Generic[T]):
    """Passes events on to a kind, and calls `on_event` after each."""

    def __init__(self, kind: Kind[T], on_event: Callable[[], None]) -> None:
        self._kind = kind
        self._on_event = on_event

    def listed(self, items: list[T]) -> None:
        self._kind.listed(items)
        self._on_event()

    def changed(self, event: WatchEvent[T]) -> None:
        self._kind.changed(event)
        self._on_event()

    def away(self) -> None:
        """The last known objects stay."""


class _AllOrOwnPods(_Announced[Pod]):
    """Leaves each list to `on_list`, because it may change the source of the other nodes' pods."""

    def __init__(
        self, kind: Kind[Pod], on_event: Callable[[], None], on_list: Callable[[list[Pod]], None]
    ) -> None:
        super().__init__(kind, on_event)
        self._on_list = on_list

    def listed(self, items: list[Pod]) -> None:
        self._on_list(items)
        self._on_event()


class Cluster:
    """Passes changes on to the enforcement. Calls `on_event` after each event."""

    def __init__(
        self,
        api: ApiClient,
        enforcement: Enforcement,
        admission: Admission,
        on_event: Callable[[], None],
        rng: random.Random,
        config: Config,
    ) -> None:
        self.policies = Policies(enforcement, config.staging)
        early = EarlyAddresses(enforcement.world, enforcement.put_pod, config.kube_node)
        self.early_addresses = early
        self.nodes = NodeAddresses(config, enforcement, on_event, early.look_again)
        self._api = api
        self._enforcement = enforcement
        self._on_event = on_event
        self._synced = asyncio.Event()
        self._own_node = config.kube_node
        self._own_pods: dict[PodKey, None] = {}
        enforced = enforcement
        self._admission = admission
        self._pods = Kind[Pod](lambda pod: pod.key, self._put_pod, self._remove_pod)
        self._rng = rng
        self._source = config.usable_pod_source
        # Whether the known pods are those of all nodes, and whether they should be.
        self.has_all_pods = self._wants_all_pods = self._source is PodSource.API
        # Called when that has changed, while the pods of both sources are known.
        self.on_other_source: Callable[[], None] = lambda: None
        self._wants_other_pods = asyncio.Event()
        self._has_nodes = asyncio.Event()
        self.node_watches = NodeWatches(api, _pods_path, enforcement, on_event, rng)
        self._followed: dict[str, tuple[Kind[Any], CheckedFollower[Any] | ClusterPolicies]] = {}
        self._renew_pod_follower()
        kinds: dict[str, tuple[Kind[Any], Codec[Any]]] = {
            NAMESPACES: (
                Kind(lambda each: each.name, enforced.put_namespace, enforced.remove_namespace),
                objects.namespaces(),
            ),
            NODES: (
                Kind(lambda each: each.name, self.nodes.put, enforced.remove_node),
                objects.nodes(),
            ),
            NETWORK_POLICIES: (self._policy_kind(), objects.network_policies()),
        }
        for path, (kind, codec) in kinds.items():
            announced = _Announced(kind, self._tell)
            self._followed[path] = kind, CheckedFollower(api, path, codec, announced, rng)
        kind = self._policy_kind()
        self._followed[RESOURCE] = (
            kind,
            ClusterPolicies(
                api, _Announced(kind, self._tell), lambda: len(enforcement.world.nodes), rng
            ),
        )

    async def follow(self) -> None:
        """Follows all kinds until it is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for path, (_, follower) in self._followed.items():
                if path == PODS:
                    tasks.create_task(self._follow_pods(tasks))
                else:
                    tasks.create_task(follower.run())

    def want_pods(self, *, of_all: bool) -> None:
        """Follows the pods of all nodes soon, or only those of this one. Never blocks."""
        if of_all is not self._wants_all_pods:
            self._wants_all_pods = of_all
            self._wants_other_pods.set()

    async def synced(self) -> None:
        """Returns when all objects are known."""
        await self._synced.wait()

    def missing(self) -> str:
        """The kinds that are not known yet, for status."""
        paths = (path for path, (kind, _) in self._followed.items() if not kind.is_listed)
        return ", ".join(path.rpartition("/")[2] for path in paths)

    def lapse(self) -> Lapse | None:
        """Since when changes of any kind may be missing, and why. None: all are followed."""
        lapses = [follower.lapse for _, follower in self._followed.values()]
        lapses += self.node_watches.lapses()
        oldest = min(filter(None, lapses), default=None)
        return oldest if oldest and time.time() - oldest.since_unix_s >= STALE_AFTER_S else None

    async def fetch_pod(self, key: PodKey) -> Pod | None:
        """Asks the API server for a pod whose event has not come yet.

        None: there is no such pod, or it has ended. Raises ApiAway and ApiRefused.
        """
        # The same selection as that of the watch, which reports the end of the pod.
        selector = f"metadata.name={key.name},{self._pod_selector}"
        folder = f"/api/v1/namespaces/{key.namespace}/pods"
        try:
            async with asyncio.timeout(FETCH_S):
                found, version = await self._api.pages(
                    with_query(folder, {"fieldSelector": selector}), objects.pods().page
                )
        except TimeoutError as error:
            raise self._api.away(error) from error
        if self._pod_follower.has_reached(version):
            # The pod may have ended since the answer.
            return self._enforcement.world.pods.get(key)
        for pod in found:
            self._pods.changed(WatchEvent("ADDED", "", pod))
        return next(iter(found), None)

    def own_pods(self) -> tuple[Pod, ...]:
        """The running pods of this node that have addresses, sorted."""
        known = self._enforcement.world.pods
        return tuple(known[key] for key in sorted(self._own_pods) if known[key].addresses)

    def retired_pods(self) -> tuple[Pod, ...]:
        """The pods of this node that have had a DEL, with the addresses that they have lost."""
        return self._admission.retired()

    async def _follow_pods(self, tasks: asyncio.TaskGroup) -> None:
        if self._source is PodSource.AUTO:
            # A start in a large cluster must not list all pods.
            await self._has_nodes.wait()
            self._wants_all_pods = len(self._enforcement.world.nodes) <= LARGE
        while True:
            self._wants_other_pods.clear()
            following = tasks.create_task(self._renew_pod_follower().run())
            await self._wants_other_pods.wait()
            await cancel_until_done(following)

    def _renew_pod_follower(self) -> CheckedFollower[Pod]:
        of_all = self._wants_all_pods
        node = "" if of_all else self._own_node
        listener = _AllOrOwnPods(self._pods, self._tell, lambda pods: self._take(pods, of_all))
        follower = CheckedFollower(self._api, _pods_path(node), objects.pods(), listener, self._rng)
        self._pod_selector = _pod_selector(node)
        self._pod_follower = follower
        self._followed[PODS] = self._pods, follower
        return follower

    def _take(self, pods: list[Pod], of_all: bool) -> None:
        """The pods of the new source come before those of the former one go."""
        had_all, self.has_all_pods = self.has_all_pods, of_all
        if had_all and not of_all:
            self.on_other_source()
            self.early_addresses.clear()
        self._pods.listed(pods)
        if of_all and not had_all:
            self.on_other_source()

    def _put_pod(self, pod: Pod) -> None:
        if pod.node == self._own_node:
            self._own_pods[pod.key] = None
        else:
            self._own_pods.pop(pod.key, None)
        self._admission.put_pod(self.early_addresses.corrected(pod))

    def _remove_pod(self, key: PodKey) -> None:
        self._own_pods.pop(key, None)
        self.early_addresses.forget(key)
        self._admission.remove_pod(key)

    def _policy_kind(self) -> Kind[FoundPolicy]:
        return Kind(lambda found: found.about.ref, self.policies.put, self.policies.remove)

    def _tell(self) -> None:
        if self._followed[NODES][0].is_listed:
            self._has_nodes.set()
        if not self.missing():
            self._synced.set()
        self._on_event()


def _pod_selector(node: str) -> str:
    """Selects the running pods of a node. Empty: of all nodes."""
    return f"{_RUNNING},spec.nodeName={node}" if node else _RUNNING


def _pods_path(node: str) -> str:
    return with_query(PODS, {"fieldSelector": _pod_selector(node)})
