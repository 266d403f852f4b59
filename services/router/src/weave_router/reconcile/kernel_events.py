"""Reacts to changes that other programs make in the kernel."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from weave_router.core.attach import ports
from weave_router.core.settings import FastPath
from weave_router.core.state import Link
from weave_router.features.fast_path.feature import FastPathKeeper
from weave_router.kernel.api import Kernel
from weave_router.kernel.event_source import Concern
from weave_router.node.node import Node
from weave_router.reconcile.host import Host
from weave_router.reconcile.locks import NamedLocks
from weave_router.reconcile.reconciler import Reconciler
from weave_router.reconcile.settled import Settled

# All events of one change come within this time.
EVENTS_SETTLE_S = 0.05
# The fast path follows a change of rules within this time, also directly after another one.
RULES_SETTLE_S = 0.002
# Many attaches in a row cause one comparison in this time, not one each.
PORT_SETTLE_S = 0.5


class KernelEvents:
    """Passes events of the kernel on to the parts that they concern. Belongs to one event loop."""

    def __init__(
        self,
        node: Node,
        kernel: Kernel,
        reconciler: Reconciler,
        host: Host,
        fast_path: FastPathKeeper,
        locks: NamedLocks,
    ) -> None:
        # Called when an address, a device or a route of the host has changed.
        self.on_uplinks: Callable[[], None] = lambda: None
        # Called when another program has changed the tables of multicast.
        self.on_groups: Callable[[], None] = lambda: None
        # Called after each event that concerns the router.
        self.on_any: Callable[[], None] = lambda: None
        self._node = node
        self._kernel = kernel
        self._reconciler = reconciler
        self._locks = locks
        self._host = host
        self._fast_path = fast_path
        self._on_disturbed: Callable[[], None] = lambda: None
        self._sources: list[Settled] = []
        self._later: asyncio.TimerHandle | None = None

    def listen(self) -> None:
        """Starts to listen. From now on drift is noticed at once."""
        self._sources = [
            Settled(
                source,
                EVENTS_SETTLE_S,
                self._on_event,
                reads_on=True,
                # Any change may forbid a connection. Without this it would continue for 100 ms.
                on_any=self._kernel.renew_flow_cache,
            )
            for source in self._kernel.events(
                self._expected_link, lambda: (*self._node.universes, *self._node.host.old_ranges)
            )
        ]
        if self._node.settings.fast_path is not FastPath.OFF:
            rules = Settled(
                self._kernel.rule_changes(),
                RULES_SETTLE_S,
                lambda _: None,
                reads_on=True,
                on_any=self._kernel.renew_flow_cache,
            )
            self._sources.append(rules)

    def when_disturbed(self, callback: Callable[[], None]) -> None:
        """Sets the function that is called when other programs changed something that packets of
        pods may meet."""
        self._on_disturbed = callback

    def close(self) -> None:
        """Stops listening."""
        for source in self._sources:
            source.close()
        self._sources = []
        if self._later is not None:
            self._later.cancel()

    def _expected_link(self, name: str) -> Link | None:
        record = self._node.attachments.of_link(name)
        if record is not None:
            return ports.link(ports.port(record))
        return self._reconciler.desired_link(name)

    def _on_event(self, concern: Concern) -> None:
        if concern:
            # Routes disappear without an event when their device goes down.
            self._reconciler.doubt()
            self.on_any()
        self._host.look_again(concern)
        if Concern.UPLINKS in concern:
            self.on_uplinks()
        if Concern.GROUPS in concern:
            self.on_groups()
        # Chains of other programs are a part of the state.
        if concern & (Concern.QUEUES | Concern.STATE):
            self._fast_path.refresh()
        if Concern.STATE in concern:
            # The table of our routes depends on those of the host, so the host is checked first.
            if Concern.OVERLAPS not in concern:
                self._reconciler.request()
            self._on_disturbed()
        if Concern.PORT in concern:
            self._look_later()

    def _look_later(self) -> None:
        if self._later is None:
            loop = asyncio.get_running_loop()
            self._later = loop.call_later(PORT_SETTLE_S, self._look_again, self._locks.now)

    def _look_again(self, since: int) -> None:
        def is_busy(link: str) -> bool:
            """The last events of its attach may be unread. A round would compare all pods."""
            if has_changed := self._locks.has_changed(link, since):
                self._look_later()
            return has_changed

        self._later = None
        # All sources are asked, because each one forgets what it has reported.
        doubts = [source.is_in_doubt(is_busy) for source in self._sources]
        if any(doubts):
            self._reconciler.request()
