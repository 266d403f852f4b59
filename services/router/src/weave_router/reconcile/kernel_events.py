"""Reacts to changes that other programs make in the kernel."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import ExitStack

from weave_nftables.keeper import Keeper
from weave_nftables.monitor import Event, Monitor
from weave_router.core.attach import ports
from weave_router.core.rules import ruleset
from weave_router.core.state import Link
from weave_router.kernel.api import Kernel
from weave_router.kernel.event_source import Concern
from weave_router.kernel.firewall import foreign_events, gateway
from weave_router.node.node import Node
from weave_router.reconcile.host import Host
from weave_router.reconcile.locks import NamedLocks
from weave_router.reconcile.reconciler import Reconciler
from weave_router.reconcile.settled import Settled

# All events of one change come within this time.
EVENTS_SETTLE_S = 0.05
# Many attaches in a row cause one comparison in this time, not one each.
PORT_SETTLE_S = 0.5


class KernelEvents:
    """Passes events of the kernel on to the parts that they concern. Belongs to one event loop."""

    def __init__(
        self,
        node: Node,
        kernel: Kernel,
        monitor: Monitor,
        reconciler: Reconciler,
        host: Host,
        locks: NamedLocks,
    ) -> None:
        self._node = node
        self._kernel = kernel
        self._monitor = monitor
        self._reconciler = reconciler
        self._locks = locks
        self._host = host
        self._own_ports = frozenset[int]()
        self._sources: list[Settled] = []
        self._observing = ExitStack()
        self._later: asyncio.TimerHandle | None = None
        self._settling: asyncio.TimerHandle | None = None
        # Events of chains and rules that wait for that timer. None: some were lost.
        self._unread: list[Iterator[Event] | None] = []
        # These tables are a part of the plan, so a round compares them, and reports their drift.
        tables = ruleset.TABLE, " ".join(gateway.TABLE)
        self.keeper = Keeper(monitor, tables, self._restore, own_ports=lambda: self._own_ports)

    def listen(self) -> None:
        """Starts to listen. From now on drift is noticed at once."""
        node, kernel = self._node, self._kernel
        self._own_ports = kernel.nftables_ports()
        self._sources = [
            # Any change may forbid a connection, so the observers do not wait until it has settled.
            Settled(source, EVENTS_SETTLE_S, self._on_event, reads_on=True, on_any=kernel.changed)
            for source in kernel.events(
                self._expected_link, lambda: (*node.universes, *node.host.old_ranges)
            )
        ]
        self._observing.enter_context(self._monitor.observe(foreign_events.KINDS, self._on_chains))

    def close(self) -> None:
        """Stops listening."""
        self._observing.close()
        for source in self._sources:
            source.close()
        self._sources = []
        for timer in filter(None, (self._later, self._settling)):
            timer.cancel()

    async def _restore(self, changed_at: float | None) -> Sequence[str]:
        if changed_at is not None and not self._node.idle:
            await asyncio.sleep(EVENTS_SETTLE_S)
            self._on_event(Concern.STATE)
            await self._reconciler.settled()
        return ()

    def _on_chains(self, events: Iterator[Event] | None) -> None:
        """Comes after each change of nftables. The events wait, because after a flush the policies
        must come back first."""
        self._kernel.changed()
        if not self._unread:
            self._settling = asyncio.get_running_loop().call_later(
                EVENTS_SETTLE_S, self._read_chains
            )
        self._unread.append(events)

    def _read_chains(self) -> None:
        """Chains of other programs are a part of the state."""
        unread, self._unread = self._unread, []
        if any(events is None or any(map(self._concerns_us, events)) for events in unread):
            self._on_event(Concern.STATE)

    def _concerns_us(self, event: Event) -> bool:
        if event.port in self._own_ports:
            return False
        watchers = (each.watches for each in self._node.features)
        return foreign_events.concerns_us(event, self._kernel.watched_chains(), watchers)

    def _expected_link(self, name: str) -> Link | None:
        record = self._node.attachments.of_link(name)
        if record is not None:
            return ports.link(ports.port(record))
        return self._reconciler.desired_link(name)

    def _on_event(self, concern: Concern) -> None:
        if not concern:
            return
        # Routes disappear without an event when their device goes down.
        self._reconciler.doubt()
        self._host.look_again(concern)
        # The table of our routes depends on those of the host, so the host is checked first.
        if Concern.STATE in concern and Concern.OVERLAPS not in concern:
            self._reconciler.request()
        if Concern.PORT in concern:
            self._check_ports_later()
        self._node.signals.kernel_changed.emit(concern)

    def _check_ports_later(self) -> None:
        if self._later is None:
            loop = asyncio.get_running_loop()
            self._later = loop.call_later(PORT_SETTLE_S, self._check_ports, self._locks.now)

    def _check_ports(self, since: int) -> None:
        def is_busy(link: str) -> bool:
            """The last events of its attach may be unread. A round would compare all pods."""
            if has_changed := self._locks.has_changed(link, since):
                self._check_ports_later()
            return has_changed

        self._later = None
        # All sources are asked, because each one forgets what it has reported.
        doubts = [source.is_in_doubt(is_busy) for source in self._sources]
        if any(doubts):
            self._reconciler.request()
