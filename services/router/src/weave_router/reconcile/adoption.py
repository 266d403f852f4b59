"""What the router takes over from the process before it, and stores for the next one."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from concurrent.futures import Executor
from dataclasses import replace

from weave_router.core import naming
from weave_router.core.attach import sandbox
from weave_router.core.attach.adoption import Evidence, confirmed, rebuild
from weave_router.core.chosen_mode import StoredMode
from weave_router.core.state import FdbEntry, KernelState
from weave_router.kernel.api import Kernel
from weave_router.kernel.pod_link import PodFound
from weave_router.node.node import Node
from weave_router.node.records import NodeFacts, Records

log = logging.getLogger(__name__)


class Adoption:
    """Fills the node's facts from store and kernel at the start. Belongs to one event loop."""

    def __init__(self, node: Node, kernel: Kernel, executor: Executor, records: Records) -> None:
        self._node = node
        self._kernel = kernel
        self._executor = executor
        self._records = records
        # As stored.
        self._facts = NodeFacts()
        # The FDB at the start. Empty as soon as its peers are adopted.
        self._fdb: frozenset[FdbEntry] = frozenset()

    async def start(self) -> tuple[KernelState, StoredMode | None]:
        """Takes over attachments and facts. Returns what the kernel holds, and the stored mode."""
        records, facts = await self._records.load()
        loop = asyncio.get_running_loop()
        found = await loop.run_in_executor(self._executor, self._kernel.found, ())
        pods = await loop.run_in_executor(self._executor, self._kernel.pods)
        identities = {pod.link.name: pod.identity for pod in pods}
        node = self._node
        for record in records:
            identity = record.identity or identities.get(record.link)
            node.attachments.adopt(replace(confirmed(record, found), identity=identity))
        known = {*naming.PROBE_LINKS, *(record.link for record in records)}
        self._adopt_from_kernel([pod for pod in pods if pod.link.name not in known], found)
        node.data_path.adopt(found.without_egress())
        self._facts, self._fdb = facts, found.fdb
        if facts.name is not None:
            node.own.learn_name(facts.name, facts.underlay)
        if facts.overlay:
            node.own.learn_overlay(facts.overlay)
        is_hidden = facts.hidden
        # Without pods, the rules may be those of a former cluster.
        if facts == NodeFacts() and node.attachments:
            is_hidden = await loop.run_in_executor(self._executor, self._kernel.is_hidden)
        node.own.expose(exposed=not is_hidden)
        node.fast_path.loosen(facts.loosened)
        return found, facts.encryption

    def adopt_peers(self) -> None:
        """Keeps the tunnels to peers that gossip has forgotten. Waits for peers and ring."""
        mesh = self._node.mesh
        if self._fdb and mesh.peers is not None and mesh.rings is not None:
            mesh.adopt_peers(self._fdb)
            self._fdb = frozenset()

    def store(self) -> None:
        """Stores the node's facts if they have changed. Never blocks."""
        node = self._node
        facts = NodeFacts(
            name=node.own.name,
            underlay=node.own.underlay,
            overlay=node.own.overlay or (),
            hidden=not node.own.exposed,
            encryption=node.paths.snapshot().stored,
            loosened=node.fast_path.loosened,
        )
        if facts != self._facts:
            self._facts = facts
            self._records.put_facts(facts)

    async def stored(self) -> None:
        """Returns when everything is on the disk."""
        await self._records.written()

    def _adopt_from_kernel(self, pods: Iterable[PodFound], found: KernelState) -> None:
        for pod in pods:
            evidence = Evidence(
                pod.link,
                pod.netns_path,
                pod.found.mtu,
                sandbox.adopted_routes(pod.found),
                pod.identity,
                is_separate=bool(pod.found.separated),
            )
            record = rebuild(evidence, found)
            if record is not None:
                log.info("adopted an attachment from the kernel", extra={"key": str(record.key)})
                self._node.attachments.adopt(record)
                self._records.put(record)
