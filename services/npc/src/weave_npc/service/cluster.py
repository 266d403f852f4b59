"""Follows the objects that policies need: namespaces, nodes and policies."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable, Hashable
from operator import attrgetter
from typing import Any, Generic, TypeVar

from weave_kubernetes.api import ApiClient, WatchEvent
from weave_kubernetes.follower import Codec
from weave_kubernetes.freshness import CheckedFollower, Lapse
from weave_npc.cluster import objects, policy_objects
from weave_npc.cluster.node_addresses import NodeAddresses
from weave_npc.config import Config
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.pods.driver import PodDriver
from weave_npc.policies.cluster_policies import RESOURCE, ClusterPolicies
from weave_npc.policies.intake import Intake
from weave_npc.policies.policies import Policies

T = TypeVar("T")

NAMESPACES = "/api/v1/namespaces"
NODES = "/api/v1/nodes"
NETWORK_POLICIES = "/apis/networking.k8s.io/v1/networkpolicies"
# A broken watch is usually back within this time, and nothing is lost.
STALE_AFTER_S = 5.0


class Kind(Generic[T]):
    """Passes the objects of one kind on to `put` and `remove`, and calls `on_event` after each."""

    def __init__(
        self,
        key: Callable[[T], Hashable],
        put: Callable[[T], None],
        remove: Callable[[Any], None],
        on_event: Callable[[], None],
    ) -> None:
        self._key = key
        self._put = put
        self._remove = remove
        self._on_event = on_event
        self._known: set[Hashable] = set()
        self.is_listed = False

    def listed(self, items: list[T]) -> None:
        """All objects, at the start or after a gap."""
        keys = set(map(self._key, items))
        for key in self._known - keys:
            self._remove(key)
        for item in items:
            self._put(item)
        self._known, self.is_listed = keys, True
        self._on_event()

    def changed(self, event: WatchEvent[T]) -> None:
        """One object."""
        key = self._key(event.item)
        if event.kind == "DELETED":
            self._known.discard(key)
            self._remove(key)
        else:
            self._known.add(key)
            self._put(event.item)
        self._on_event()

    def away(self) -> None:
        """The last known objects stay."""


class Cluster:
    """Passes changes on to the enforcement. Tells `pods` after each event."""

    def __init__(
        self,
        api: ApiClient,
        enforcement: Enforcement,
        pods: PodDriver,
        rng: random.Random,
        config: Config,
    ) -> None:
        self.policies = Policies(enforcement, config.staging)
        self.intake = intake = Intake(self.policies, self._tell)
        enforcement.edits.on_cost = intake.charge
        self.nodes = NodeAddresses(config, enforcement, pods.changed, pods.directory.follow_node)
        self._pods = pods
        self._synced = asyncio.Event()
        self.has_nodes = asyncio.Event()
        name, nodes, tell = attrgetter("name"), self.nodes, self._tell
        self._kinds: dict[str, Kind[Any]] = {
            NAMESPACES: Kind(name, enforcement.put_namespace, enforcement.remove_namespace, tell),
            NODES: Kind(name, nodes.put, nodes.remove, tell),
        }
        for path in NETWORK_POLICIES, RESOURCE:
            self._kinds[path] = Kind(attrgetter("about.ref"), intake.put, intake.remove, tell)
        codecs: dict[str, Codec[Any]] = {NAMESPACES: objects.namespaces(), NODES: objects.nodes()}
        codecs[NETWORK_POLICIES] = policy_objects.network_policies()
        self.cluster_policies = ClusterPolicies(
            api, self._kinds[RESOURCE], lambda: len(enforcement.world.nodes), rng
        )
        self._followers: list[CheckedFollower[Any] | ClusterPolicies] = [
            *(CheckedFollower(api, path, codecs[path], self._kinds[path], rng) for path in codecs),
            self.cluster_policies,
        ]

    async def follow(self) -> None:
        """Follows all kinds until it is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for follower in self._followers:
                tasks.create_task(follower.run())

    async def synced(self) -> None:
        """Returns when all objects are known."""
        await self._synced.wait()

    def missing(self) -> str:
        """The kinds that are not known yet, for status."""
        paths = (path for path, kind in self._kinds.items() if not kind.is_listed)
        return ", ".join(path.rpartition("/")[2] for path in paths)

    def lapse(self) -> Lapse | None:
        """Since when changes of any kind may be missing, and why. None: all are followed."""
        lapses = [each.lapse for each in self._followers]
        lapses += (each.lapse for each in self._pods.watches.followers.values())
        oldest = min(filter(None, lapses), default=None)
        return oldest if oldest and time.time() - oldest.since_unix_s >= STALE_AFTER_S else None

    def _tell(self) -> None:
        # The first table must have all policies.
        self.intake.settle(may_postpone=self._synced.is_set())
        if self._kinds[NODES].is_listed:
            self.has_nodes.set()
        if not self.missing():
            self._synced.set()
        self._pods.changed()
