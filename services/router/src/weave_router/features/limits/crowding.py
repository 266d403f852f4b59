"""Keeps pods from filling the table of tracked connections, as `core.shares` decides.

When the table is full, the whole node cannot open new connections. Rules could count the
connections of each pod. But the kernel would look at all of them again and again, at the cost of a
busy pod. So the router reads the table only when it is nearly full.
"""

from __future__ import annotations

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor

from weave_model.prefix import Prefix
from weave_router.core.rules.census import NO_POD, Pods
from weave_router.features.limits.core import rules as limits
from weave_router.features.limits.core import shares
from weave_router.features.limits.report import LimitReport
from weave_router.kernel.api import Kernel
from weave_router.node.node import Node
from weave_router.reconcile.threads import run_in
from weave_runtime.tasks.pulse import pulse
from weave_runtime.tasks.retried import Retried

# Two pods fill a tenth of a table of usual size in about 2 s.
_CHECK_S = 1.0
# A table that stays nearly full is read again after this time, or when it grows by this part.
_REST_S, _GROWTH = limits.HELD_BACK_S / 3, 0.02
# So many rounds in a row must end near a full table before removing counts as not enough.
_OVERRUN_ROUNDS = 2
# A pod could fill the rest of the table while the router reads it, and keep it for days. So if the
# table will reach the limit in this time, the router reads it early and then watches it closely.
_AHEAD_S, _CLOSELY_S = 3.0, 0.02
_RAISE = "raise net.netfilter.nf_conntrack_max"
_HELD_BACK = (
    "has too many connections for the conntrack table, so it may open no more: "
    f"{_RAISE}, or change WEAVE_CONNTRACK_LIMIT"
)
_LARGEST = f"has the most entries in the conntrack table, which is nearly full: {_RAISE}"


class Crowding:
    """Makes room in the table. Belongs to one event loop."""

    def __init__(self, node: Node, kernel: Kernel, report: LimitReport) -> None:
        self._node = node
        self._kernel = kernel
        self._report = report
        self._limit = node.settings.conntrack_limit / 100
        # Its own thread, so that no attach waits until a full table is read.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="crowding")
        self._rests_until, self._left = 0.0, 0
        self._full_rounds = 0
        self._used = 0

    async def run(self) -> None:
        """Checks the table every second forever."""
        check = Retried("keep room in the conntrack table")
        while True:
            await pulse(_CHECK_S)
            with check.attempt():
                await self.check()

    async def check(self) -> None:
        """Checks the table once."""
        used, capacity = self._kernel.tracking.load()
        growth, self._used = used - self._used, used
        if self._node.idle:
            return
        if not shares.is_crowded(used, capacity, self._limit):
            self._rests_until, self._full_rounds = 0.0, 0
            if shares.is_crowded(used + int(growth * _AHEAD_S / _CHECK_S), capacity, self._limit):
                await self._stop_at_limit(capacity)
            return
        if time.monotonic() < self._rests_until and used < self._left + _GROWTH * capacity:
            return
        loop = asyncio.get_running_loop()
        relief = await loop.run_in_executor(self._thread, self._relieve, self._pods(), capacity)
        self._left, _ = self._kernel.tracking.load()
        is_behind = relief.removed and shares.is_critical(self._left, capacity, self._limit)
        self._full_rounds = self._full_rounds + 1 if is_behind else 0
        self._rests_until = 0.0 if is_behind else time.monotonic() + _REST_S
        self._tell(relief)

    def close(self) -> None:
        """Waits for the work in progress."""
        self._thread.shutdown()

    async def _stop_at_limit(self, capacity: int) -> None:
        tracking, pods = self._kernel.tracking, self._pods()
        census = await run_in(self._thread, lambda: tracking.census(pods))
        causes = [_host(each) for each in shares.soon_held_back(census, capacity, self._limit)]
        for _ in range(int(_AHEAD_S / _CLOSELY_S) if causes else 0):
            if shares.is_crowded(tracking.load()[0], capacity, self._limit):
                await run_in(self._thread, lambda: self._kernel.hold_back(causes, limits.HELD_BACK))
                for address in causes:
                    self._report.of_address(address, _HELD_BACK)
                return
            await asyncio.sleep(_CLOSELY_S)

    def _pods(self) -> Pods:
        node = self._node
        local = (a for record in node.attachments for a in record.attachment.addresses)
        # Clients of a NodePort come from the overlay address of another node.
        nodes = [
            *(node.own.overlay or ()),
            *(a for endpoint in node.mesh.endpoints.values() for a in endpoint.overlay),
            *(a for peer in node.mesh.peers or () for a in peer.underlay),
        ]
        return Pods(
            frozenset(a.to_bytes() for a in local),
            node.universes,
            frozenset(a.to_bytes() for a in nodes),
        )

    def _relieve(self, pods: Pods, capacity: int) -> shares.Relief:
        tracking, is_overrun = self._kernel.tracking, self._full_rounds >= _OVERRUN_ROUNDS
        relief = shares.relief(tracking.census(pods), capacity, self._limit, is_overrun=is_overrun)
        self._kernel.hold_back([_host(address) for address in relief.held_back], limits.HELD_BACK)
        if relief.removed:
            tracking.remove_excess(pods, relief.removed)
        return relief

    def _tell(self, relief: shares.Relief) -> None:
        for address in sorted(relief.held_back):
            self._report.of_address(_host(address), _HELD_BACK)
        if relief.largest == NO_POD:
            self._report.of_node(_LARGEST)
        elif relief.largest.address not in relief.held_back:
            self._report.of_address(_host(relief.largest.address), _LARGEST)


def _host(address: bytes) -> Prefix:
    return Prefix.from_bytes(address, len(address) * 8)
