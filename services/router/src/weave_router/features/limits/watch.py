"""Reads which senders have hit the limits for fragments and next hops, and finds those that leave
their datagrams incomplete."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import deque
from concurrent.futures import ThreadPoolExecutor

from weave_model.prefix import Family, Prefix
from weave_router.core.planner.switches import FRAGMENT_SECONDS
from weave_router.features.limits import tables
from weave_router.features.limits.core import fragments, incomplete
from weave_router.features.limits.core import rules as limits
from weave_router.features.limits.report import LimitReport
from weave_router.kernel.api import Kernel
from weave_router.kernel.firewall.nftables import Nftables
from weave_router.kernel.firewall.packet_log import PacketLog, open_log
from weave_router.node.node import Node
from weave_router.reconcile.threads import run_in
from weave_runtime.tasks.pulse import until_pulse_s
from weave_runtime.tasks.waits import is_set_within

_CHECK_S = 1.0
_INCOMPLETE = (
    "has hit the limit for IP fragments that stay incomplete, so large datagrams may be lost: look "
    "for packet loss, or raise WEAVE_INCOMPLETE_FRAGMENT_LIMIT"
)
_NEXT_HOPS = (
    "sends to so many hosts in the networks of this node that the neighbour table fills up, so "
    "packets are dropped: raise net.ipv4.neigh.default.gc_thresh3 and that of ipv6"
)


def open_alarm(nft: Nftables) -> PacketLog | None:
    """The log by which the rules report many fragments. None: a warning says why there is none."""
    return open_log(nft, fragments.LOG_GROUP, 1, "a flood of fragments is noticed a second late")


class LimitWatch:
    """Belongs to one event loop."""

    def __init__(
        self, node: Node, kernel: Kernel, report: LimitReport, alarm: PacketLog | None = None
    ) -> None:
        self._node = node
        self._kernel = kernel
        self._report = report
        # Its own thread, so that it does not wait until a full conntrack table is read.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="limits")
        self._alarm = alarm
        self._is_alarmed = asyncio.Event()
        # They go back as far as fragments wait.
        self._readings = {family: deque[incomplete.Reading]() for family in Family}

    async def run(self) -> None:
        """Checks every second and at each alarm, forever."""
        check = self._node.problems.self_check("look for pods at their limits")
        with contextlib.ExitStack() as stack:
            if alarm := self._alarm:
                loop = asyncio.get_running_loop()
                loop.add_reader(alarm.fileno(), self._on_alarm, alarm)
                stack.callback(loop.remove_reader, alarm.fileno())
            while True:
                await is_set_within(self._is_alarmed, until_pulse_s(_CHECK_S))
                self._is_alarmed.clear()
                with check.attempt():
                    await self.check()

    async def check(self) -> None:
        """Checks once. Raises KernelRefused."""
        self._report.refresh()
        if self._node.idle:
            return
        senders, links = await run_in(self._thread, lambda: (self._senders(), self._links()))
        for address in senders:
            self._report.of_address(address, _INCOMPLETE)
        for guest in await run_in(self._thread, self._guests) if self._node.settings.egress else ():
            self._report.of_address(guest, _NEXT_HOPS)
        for link in links:
            self._report.of_link(link, _NEXT_HOPS)

    def close(self) -> None:
        """Waits for the work in progress."""
        self._thread.shutdown()
        if self._alarm:
            self._alarm.close()

    def _on_alarm(self, alarm: PacketLog) -> None:
        with contextlib.suppress(OSError):
            alarm.read()
        self._is_alarmed.set()

    def _links(self) -> list[str]:
        return [
            key.rstrip(b"\0").decode(errors="replace") for key in self._kernel.noted(limits.LIMITED)
        ]

    def _guests(self) -> list[Prefix]:
        return [_host(each) for each in self._noted(limits.GUESTS)]

    def _senders(self) -> list[Prefix]:
        """Gives the limit to those that fill the memory. Returns those that have hit it."""
        for family in Family:
            before, now = self._read(family)
            if now.arrived:
                found = incomplete.wasteful(before, now, *tables.reassembly(family))
                known = self._kernel.noted(f"{fragments.WASTEFUL}{family}") if found else {}
                new = [_host(each) for each in found if each not in known]
                self._kernel.hold_back(new, fragments.WASTEFUL)
        is_busy = any(each[-1].arrived for each in self._readings.values())
        return [_host(each) for each in sorted(self._noted(fragments.LIMITED))] if is_busy else []

    def _read(self, family: Family) -> tuple[incomplete.Reading, incomplete.Reading]:
        """The reading from before the oldest waiting fragment, and a new one."""
        order = fragments.COMPLETED, fragments.ARRIVED, fragments.SHORT, fragments.COMPLETED
        stems = order if self._kernel.noted(f"{fragments.ARRIVED}{family}") else ()
        now = incomplete.Reading(
            time.monotonic(), *(self._kernel.noted(f"{s}{family}") for s in stems)
        )
        readings = self._readings[family]
        readings.append(now)
        while len(readings) > 2 and readings[1].at <= now.at - FRAGMENT_SECONDS:
            readings.popleft()
        return readings[0], now

    def _noted(self, stem: str) -> incomplete.Counts:
        return {k: n for f in Family for k, n in self._kernel.noted(f"{stem}{f}").items()}


def _host(address: bytes) -> Prefix:
    return Prefix.from_bytes(address, len(address) * 8)
