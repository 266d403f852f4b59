"""The router as one object. It starts with what the kernel holds, then follows the facts."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from weave_model.prefix import Prefix
from weave_nftables.monitor import Monitor
from weave_router.attach.attacher import Attacher
from weave_router.attach.attachment_check import AttachmentCheck
from weave_router.attach.sandbox_guard import SandboxGuard
from weave_router.attach.sandbox_repairs import SandboxRepairs
from weave_router.config import Config
from weave_router.core.attach.attachments import Record
from weave_router.core.paths.peer_paths import PeerPaths
from weave_router.kernel.api import Kernel
from weave_router.node.node import Node
from weave_router.node.records import Records
from weave_router.reconcile.adoption import Adoption
from weave_router.reconcile.driver import Driver
from weave_router.reconcile.host import Host, refuse_changed_port
from weave_router.reconcile.kernel_events import KernelEvents
from weave_router.reconcile.reconciler import Reconciler
from weave_router.reconcile.threads import Threads

# When the rest of the work for a new pod begins. It would delay the answer to the ADD.
REST_AFTER_S = 0.1


class Router:
    """Connects the parts of the router. Belongs to one event loop."""

    def __init__(self, config: Config, kernel: Kernel, records: Records, monitor: Monitor) -> None:
        """The features get it as their argument, and go into `node.features` before `start`."""
        self.config, self.kernel, self.records, self.monitor = config, kernel, records, monitor
        self.node = node = Node(
            config,
            is_plain_host=not config.kube_node,
            paths=PeerPaths(config.encryption, config.trusted_subnets),
            on_change=self._on_change,
            on_peers=self._on_peers,
        )
        self.threads = threads = Threads()
        self.attacher = Attacher(node, kernel, threads.attach, records)
        self.driver = Driver(node, kernel, threads.reconcile, self._follow_peers)
        self.reconciler = Reconciler(
            node, kernel, threads.reconcile, self.attacher.locks, self.driver.begin_round
        )
        self.host = Host(node, kernel, threads.reconcile, self._replan)
        self.events = KernelEvents(
            node, kernel, monitor, self.reconciler, self.host, self.attacher.locks
        )
        repairs = SandboxRepairs(node, kernel, threads.attach, records, self.attacher.locks)
        self.sandboxes = SandboxGuard(node, kernel, threads.attach, repairs)
        self.attacher.write_rules = self.reconciler.write_rules
        self.attacher.when_changed(self._on_attached, self.sandboxes.release)
        self.check = AttachmentCheck(node, kernel, threads.attach, self.attacher, self.reconciler)
        self._adoption = Adoption(node, kernel, threads.reconcile, records)

    async def start(self) -> None:
        """Takes over what store and kernel hold, and checks the host. Does not
        change a running data plane.

        Raises RangeOverlap and WeaveNetRuns if the router never ran here before.
        """
        found, stored = await self._adoption.start()
        refuse_changed_port(found)
        await self.driver.adopt(found.without_egress(), stored)
        for feature in self.node.features:
            await feature.start(found)
        await self.host.check(is_first=self.node.own.name is None and not found.routes)

    async def watch_kernel(self) -> None:
        """Starts to listen to events of the kernel, also inside the sandboxes."""
        self.events.listen()
        for record in self.node.attachments:
            await self.sandboxes.watch(record)

    async def close(self) -> None:
        """Ends the work in progress. Everything in the kernel stays."""
        await self.attacher.close()
        await self.sandboxes.repairs.close()
        self._stop_watching()
        await self._adoption.stored()
        await self.attacher.sweeper.close()
        self.threads.close()
        for feature in self.node.features:
            feature.close()

    async def expose(self, *, exposed: bool) -> Sequence[Prefix]:
        """Turns access from the host on or off. Returns the node's overlay addresses."""
        self.node.own.expose(exposed=exposed)
        self._adoption.store()
        await self.reconciler.settled()
        return self.node.own.overlay or ()

    async def reset(self) -> list[str]:
        """Removes everything from the kernel and goes idle. Returns the settings
        of the host that stay. Raises KernelRefused if a feature cannot be removed."""
        # A reset that failed is repeated, and then the node is idle already.
        options = None if self.node.lacks_facts() else self.node.options()
        self.node.retire()
        self.driver.decide()
        await self.attacher.close()
        await self.sandboxes.repairs.close()
        self._stop_watching()
        of_features = [what for each in self.node.features for what in await each.reset()]
        self._adoption.store()
        left = await self.host.restore_settings(options) if options is not None else []
        left += of_features
        left += await self.reconciler.remove_all()
        self.attacher.forget_all()
        await self._adoption.stored()
        return left

    def not_ready(self) -> str:
        """The reason why a new pod would have no network. Empty: it would have one."""
        return self.node.not_ready() or self.node.paths.own.why_not_followed()

    def _stop_watching(self) -> None:
        self.events.close()
        self.sandboxes.close()

    async def _on_attached(self, record: Record) -> None:
        await asyncio.sleep(REST_AFTER_S)
        self.node.signals.attached.emit(record)
        await self.sandboxes.watch(record)

    def _follow_peers(self) -> None:
        self.driver.refresh()
        self.node.signals.facts_changed.emit()
        self._adoption.store()
        self.reconciler.follow_peers()

    def _replan(self) -> None:
        self._follow_peers()
        self.reconciler.request()

    def _on_peers(self) -> None:
        self._adoption.adopt_peers()
        self.host.follow_facts()
        self._follow_peers()

    def _on_change(self) -> None:
        self._on_peers()
        self.reconciler.request()
