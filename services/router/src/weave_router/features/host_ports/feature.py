"""Keeps the rules of portmap and the host ports of attachments in agreement."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from weave_model.attachment import AttachmentKey
from weave_model.host_ports import Forward, HostPort
from weave_model.prefix import Family, Prefix
from weave_router.core.attach.attachments import Record
from weave_router.core.changes.diff import Add, LoadRuleset
from weave_router.core.planner.inputs import Inputs, Share
from weave_router.core.state import Route
from weave_router.features.host_ports import crio, portmap
from weave_router.features.host_ports.core import rules
from weave_router.kernel import sysctl
from weave_router.node.feature import Feature
from weave_router.node.signals import Applied
from weave_router.router import Router
from weave_runtime.tasks.cancelling import in_thread
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub

_RETRY_S = 1.0
_SCOPE = "host ports"


class HostPorts(Feature):
    """Belongs to one event loop."""

    def __init__(self, router: Router) -> None:
        self._node = router.node
        self._tracking = router.kernel.tracking
        self._records = router.records
        self._proc_sys = router.config.proc_sys
        self._check = Retried("repair the host ports of pods")
        self._wake = asyncio.Event()
        self._planned = frozenset[Forward]()
        # Ports whose rules have changed since their flows were last looked at.
        self._changed: set[Forward] = set()
        router.node.signals.port_opened.connect(self._on_pod)
        router.node.signals.detached.connect(self._on_pod)
        router.node.signals.resynced.connect(self._on_resync)

    def plan(self, inputs: Inputs) -> Share:
        """See `Feature`."""
        return Share(rules.addition)

    def watches(self, table: str, chain: str) -> bool:
        """See `Feature`."""
        return portmap.is_its_chain(table, chain) or crio.is_its_chain(table, chain)

    def _on_pod(self, record: Record) -> None:
        if record.attachment.host_ports:
            self._node.on_change()

    def _on_resync(self, done: Applied) -> None:
        before, inputs = self._planned, done.inputs
        self._planned = frozenset(each for p in inputs.ports if p.open for each in p.forwards)
        if any(isinstance(each, LoadRuleset) for each in done.operations):
            self._changed |= before | self._planned
        # The rules translate no flow that begins while the route to its pod is missing.
        added = (each.what for each in done.operations if isinstance(each, Add))
        routed = {each.destination for each in added if isinstance(each, Route)}
        self._changed.update(f for f in self._planned if Prefix.parse(f.address) in routed)
        self._wake.set()

    async def run(self, gossip: GossipAsyncStub, ipam: IpamAsyncStub) -> None:
        """Works after each round forever."""
        while True:
            await is_set_within(self._wake, _RETRY_S if self._check.failure else None)
            self._wake.clear()
            with self._check.attempt():
                if not self._node.idle:
                    self._route_loopback()
                    await self._compare()
                    await self._end_flows()

    def _route_loopback(self) -> None:
        """A client at 127.0.0.1 needs this on the link of the pod. portmap sets it only if it runs.
        The chain `guard_in` keeps the pod from the loopback addresses."""
        for record in self._node.attachments:
            addresses = (Prefix.parse(each.address) for each in record.attachment.forwards)
            if any(address.family is Family.IPV4 for address in addresses):
                path = f"net/ipv4/conf/{record.link}/route_localnet"
                if sysctl.read(path) == "0":
                    with contextlib.suppress(FileNotFoundError):
                        sysctl.write(path, "1", self._proc_sys)

    async def _compare(self) -> None:
        node, stale = self._node, []
        live: dict[AttachmentKey, set[Forward]] = {}
        limited: set[Forward] = set()
        # A pod is attached before portmap runs, so the rules are read before the attachments.
        of_portmap, of_crio = await in_thread(lambda: (portmap.mappings(), crio.mappings()))
        for mapping in of_portmap:
            address = Prefix.parse(mapping.forward.address)
            holder = self._holder(mapping.forward)
            if holder and mapping.is_of(holder.key):
                live.setdefault(holder.key, set()).add(mapping.forward)
                if mapping.has_conditions:
                    limited.add(mapping.forward)
            elif holder or self._is_only_for_pods(address):
                stale.append(mapping)
        for found in of_crio:
            holder = self._holder(found.forward)
            if holder and found.is_of(holder.key):
                live.setdefault(holder.key, set()).add(found.forward)
        for record in [each for each in node.attachments if each.key in live]:
            # Our rules would serve the clients that the conditions of an operator refuse.
            self._adopt(record, (live[record.key] | record.attachment.forwards) - limited)
        if stale and node.settings.repairs_drift:
            await in_thread(partial(portmap.remove, stale))
            self._changed.update(each.forward for each in stale)
        texts = (
            f"portmap led {f.protocol} port {f.host_port} to a former pod at {f.address}"
            for f in (each.forward for each in stale)
        )
        node.data_path.drift.note(_SCOPE, dict.fromkeys(texts, node.settings.repairs_drift))

    def _holder(self, forward: Forward) -> Record | None:
        attachments = self._node.attachments
        return attachments.of_link(attachments.link_of(Prefix.parse(forward.address)))

    def _is_only_for_pods(self, address: Prefix) -> bool:
        """Another plugin can get addresses from our ipam. Then the host has a route to them."""
        routes = [r.destination for r in self._node.host.routes if r.destination.contains(address)]
        return any(
            universe.contains(address) and not any(map(universe.contains, routes))
            for universe in self._node.universes
        )

    def _adopt(self, record: Record, found: set[Forward]) -> None:
        held = record.attachment
        if found != held.forwards:
            ports = (
                HostPort(f.protocol, f.host_address, f.host_port, f.port) for f in sorted(found)
            )
            wanted = replace(held, host_ports=tuple(ports))
            self._records.put(self._node.attachments.renew(record, wanted))
            self._node.on_change()

    async def _end_flows(self) -> None:
        changed, self._changed = self._changed, set()
        try:
            if changed:
                await in_thread(partial(self._tracking.remove_misled, self._planned, changed))
        except BaseException:
            self._changed |= changed
            raise
