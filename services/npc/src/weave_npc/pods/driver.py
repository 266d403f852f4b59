"""Runs the directory of pods: gives it all inputs, and carries out what it wants."""

from __future__ import annotations

import asyncio
import logging
import random
import time
from collections.abc import Callable, Collection
from functools import partial

from weave.gossip.v1.gossip_pb2_grpc import GossipStub
from weave.ipam.v1.ipam_pb2_grpc import IpamStub
from weave_kubernetes.api import ApiClient
from weave_model.attachment import AttachmentKey, Workload
from weave_model.prefix import Prefix
from weave_npc.config import Config
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.pods.directory import PodDirectory
from weave_npc.core.pods.other_pods import PodSource
from weave_npc.core.pods.watches import ALL, OUTDATED_S, SPREAD_S
from weave_npc.pods.admitted import StoredInterfaces
from weave_npc.pods.api_watches import ApiWatches
from weave_npc.pods.marks_file import MarksFile
from weave_npc.pods.mesh import Mesh
from weave_npc.pods.non_pods import NonPods
from weave_npc.pods.pod_documents import Reader
from weave_npc.pods.pod_space import PodSpace
from weave_npc.pods.publisher import Publisher
from weave_npc.pods.publisher_annotation import keep_annotation
from weave_npc.pods.unknown_pods import UnknownPods
from weave_runtime.rpc.client import connect
from weave_runtime.store import Store
from weave_runtime.tasks.pulse import pulse
from weave_runtime.tasks.waits import is_set_within

TICK_S = 1.0
# The mesh knows new pods sooner. But policies must also start while gossip or ipam is down.
_PATIENCE_S = 3.0
# A shorter lapse is no outage.
_HICCUP_S = 5.0

log = logging.getLogger(__name__)


class PodDriver:
    """Belongs to one event loop. `on_change` is called when pods may have changed."""

    def __init__(
        self,
        config: Config,
        api: ApiClient,
        store: Store,
        enforcement: Enforcement,
        plain_hosts: Callable[[], Collection[str]],
        on_change: Callable[[], None],
        rng: random.Random,
    ) -> None:
        self._channels = [connect(config.run_dir / f"{n}/api.sock") for n in ("gossip", "ipam")]
        gossip, self._ipam = GossipStub(self._channels[0]), IpamStub(self._channels[1])
        self._is_migrating = bool(config.migration_from)
        self._world = enforcement.world
        self._on_change = on_change
        self._file = MarksFile(config.state_dir)
        node, source, spread_s = config.kube_node, config.usable_pod_source, rng.uniform(*SPREAD_S)
        directory = PodDirectory(enforcement, node, source, Reader(), self._file.marks, spread_s)
        self.directory = directory
        self.stored = StoredInterfaces(store, directory)
        self.watches = ApiWatches(api, directory, self.changed, rng)
        self._mesh = Mesh(gossip, self._ipam, directory, self.changed)
        self._non_pods = NonPods()
        self._unknown = UnknownPods(self.watches, directory.own, self._world, config.unknown_pods)
        self._publisher = Publisher(gossip, directory, is_only_source=source is PodSource.MESH)
        self._annotate = partial(keep_annotation, api, gossip, self._world, node)
        mesh = directory.documents, self._mesh.missing
        self._space = PodSpace(config.state_dir, enforcement, *mesh, plain_hosts, on_change)
        self._news, self._has_own_pods, self._is_settled = (asyncio.Event() for _ in range(3))

    @property
    def source(self) -> tuple[str, str]:
        """Where the pods of other nodes come from now, `api` or `mesh`, and why."""
        is_mesh = self.directory.others.takes_labels and ALL not in self.directory.wanted
        reason = "a migration is running" if self._is_migrating else self.directory.reason
        return "mesh" if is_mesh else "api", reason

    def missing(self, kinds: str) -> str:
        """What a start waits for, if the API server has not listed `kinds`. Empty: nothing."""
        is_settled, unlisted = self.directory.is_settled, [kinds] if kinds else []
        if not is_settled and self.directory.wanted.keys() - self.directory.others.listed:
            unlisted.insert(0, "pods")
        if unlisted:
            return f"the API server to list {', '.join(unlisted)}"
        return "" if is_settled else self._mesh.missing() or "the pods of other nodes"

    async def unreached(self) -> str:
        """The nodes that the mesh does not reach, in words. Empty: there are none."""
        return await self._mesh.unreached()

    async def run(self, has_nodes: asyncio.Event) -> None:
        """Runs until it is cancelled."""
        await self.stored.load()
        directory, mesh, told = self.directory, self._mesh, None
        async with asyncio.TaskGroup() as tasks:
            await self.watches.update(tasks)
            await has_nodes.wait()
            for work in mesh.follow, self._space.run, self._publish, self.stored.run:
                tasks.create_task(work())
            while True:
                self._news.clear()
                if directory.is_large:
                    mesh.follow_reach(tasks)
                now, own = asyncio.get_running_loop().time(), self.watches.followers[directory.node]
                is_following = not own.lapse or time.time() - own.lapse.since_unix_s < _HICCUP_S
                directory.tick(now, has_mesh=not mesh.missing(), is_following=is_following)
                self._file.save(tries_again=True)
                if directory.is_settled and told != (told := (self.source[0], *directory.wanted)):
                    log.info("pod source is %s: %s", *self.source)
                    self._is_settled.set()
                    self.changed()
                await self.watches.update(tasks)
                self._publisher.say_outdated(own.silent_s >= OUTDATED_S)
                await (pulse(TICK_S) if told else is_set_within(self._news, TICK_S))

    async def synced(self) -> None:
        """Returns when the pods of all nodes are known."""
        await self._is_settled.wait()
        others = (pod for pods in self.directory.others.in_force.values() for pod in pods.values())
        if self._world.denying or not all(pod.addresses for pod in others):
            await is_set_within(self._mesh.is_synced, _PATIENCE_S)
        self._space.update()

    async def add(
        self, key: AttachmentKey, workload: Workload | None, addresses: tuple[Prefix, ...]
    ) -> None:
        """Takes an ADD; None: of no pod. Then call `changed`. Raises NotReady and Aborted."""
        self._non_pods.admit(key, addresses, is_pod=workload is not None)
        if workload is not None:
            self.directory.add(key, await self._unknown.admitted(key, workload, addresses))
            self._file.save()

    async def delete(self, key: AttachmentKey) -> None:
        """Takes a DEL. An unknown interface changes nothing. Raises StoreError."""
        self._unknown.give_up(key)
        self._non_pods.retire(key)
        await self.stored.is_loaded.wait()
        self.directory.delete(key)
        self.changed()
        await self.stored.save()

    def changed(self) -> None:
        """Passes on what an input has changed. Never blocks."""
        self._file.save()
        while found := self.directory.found:
            log.info("pod %s is already running: its policies apply from now on", found.pop())
        if self.directory.node in self.directory.others.listed:
            self._has_own_pods.set()
        self._news.set()
        self.stored.request()
        self._publisher.request()
        self._space.request()
        self._on_change()

    async def close(self) -> None:
        """Closes the channels. No task may run any more."""
        await asyncio.gather(*(channel.close() for channel in self._channels))

    async def _publish(self) -> None:
        # Until then the last document stays, and no pod can get an address.
        await self._non_pods.load(self._ipam)
        await self._has_own_pods.wait()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._publisher.run(self._non_pods.addresses))
            # No document has the pods of an old network.
            if not self._is_migrating:
                # All nodes would watch a new node that is named long before its document comes.
                await self._mesh.is_synced.wait()
                await self._annotate(lambda: self._publisher.is_failing)
