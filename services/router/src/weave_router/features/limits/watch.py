"""Reads which senders have hit the limits for fragments and next hops, and finds those that leave
their datagrams incomplete."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor

from weave_model.prefix import Family, Prefix
from weave_router.features.limits.core import fragments, incomplete
from weave_router.features.limits.core import rules as limits
from weave_router.features.limits.report import LimitReport
from weave_router.kernel.api import Kernel
from weave_router.node.node import Node
from weave_router.reconcile.threads import run_in
from weave_runtime.tasks.pulse import pulse

# `switches` provides memory for what one sender can leave incomplete in this time.
_CHECK_S = 1.0
_LOST = "so large datagrams may be lost"
_TOO_FAST = (
    f"sends too many IP fragments, {_LOST}: keep datagrams within the MTU, or raise "
    "WEAVE_FRAGMENT_LIMIT"
)
_INCOMPLETE = (
    f"has hit the limit for IP fragments that stay incomplete, {_LOST}: look for packet loss, or "
    "raise WEAVE_INCOMPLETE_FRAGMENT_LIMIT"
)
_NEXT_HOPS = (
    "sends to too many hosts in the networks of this node, so packets are dropped: raise "
    "WEAVE_NEIGHBOUR_LIMIT together with net.ipv4.neigh.default.gc_thresh3 and that of ipv6"
)


class LimitWatch:
    """Belongs to one event loop."""

    def __init__(self, node: Node, kernel: Kernel, report: LimitReport) -> None:
        self._node = node
        self._kernel = kernel
        self._report = report
        # Its own thread, so that it does not wait until a full conntrack table is read.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="limits")
        self._before: incomplete.Reading | None = None

    async def run(self) -> None:
        """Checks every second forever."""
        check = self._node.problems.self_check("look for pods at their limits")
        while True:
            await pulse(_CHECK_S)
            with check.attempt():
                await self.check()

    async def check(self) -> None:
        """Checks once. Raises KernelRefused."""
        self._report.refresh()
        if self._node.idle:
            return
        senders, links = await run_in(self._thread, lambda: (self._senders(), self._links()))
        for address, text in senders.items():
            self._report.of_address(address, text)
        for guest in await run_in(self._thread, self._guests) if self._node.settings.egress else ():
            self._report.of_address(guest, _NEXT_HOPS)
        for link in links:
            self._report.of_link(link, _NEXT_HOPS)

    def close(self) -> None:
        """Waits for the work in progress."""
        self._thread.shutdown()

    def _links(self) -> list[str]:
        return [
            key.rstrip(b"\0").decode(errors="replace") for key in self._kernel.noted(limits.LIMITED)
        ]

    def _guests(self) -> list[Prefix]:
        return [_host(each) for each in self._noted(limits.GUESTS)]

    def _senders(self) -> dict[Prefix, str]:
        before, now = self._before, self._read()
        self._before = now
        if not now.arrived:
            return {}
        rate = self._node.settings.incomplete_fragment_limit
        if before and rate:
            found = incomplete.wasteful(before, now, fragments.ALL_SENDERS * rate)
            self._kernel.hold_back([_host(each) for each in found], fragments.WASTEFUL)
        trusted = now.completed_after.keys() - self._noted(fragments.WASTEFUL).keys()
        return {
            _host(each): _TOO_FAST if each in trusted or not rate else _INCOMPLETE
            for each in sorted(self._noted(fragments.LIMITED))
        }

    def _read(self) -> incomplete.Reading:
        if not self._noted(fragments.ARRIVED):
            return incomplete.Reading(time.monotonic())
        order = fragments.COMPLETED, fragments.ARRIVED, fragments.ENDED, fragments.COMPLETED
        return incomplete.Reading(time.monotonic(), *map(self._noted, order))

    def _noted(self, stem: str) -> incomplete.Counts:
        return {k: n for f in Family for k, n in self._kernel.noted(f"{stem}{f}").items()}


def _host(address: bytes) -> Prefix:
    return Prefix.from_bytes(address, len(address) * 8)
