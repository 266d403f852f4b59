"""Connects the limits to the router."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import TYPE_CHECKING

from weave_router.core.planner.inputs import Inputs, Share
from weave_router.features.limits import tables
from weave_router.features.limits.core import rules
from weave_router.features.limits.crowding import Crowding
from weave_router.features.limits.drops import Drops
from weave_router.features.limits.report import REMEDIES, LimitReport
from weave_router.features.limits.watch import LimitWatch
from weave_router.kernel.firewall.packet_log import PacketLog
from weave_router.node.feature import Feature
from weave_router.router import Router

if TYPE_CHECKING:
    from prometheus_client import Metric

    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub


class Limits(Feature):
    """Every router has it, because the guard leads to its chain `fragments`."""

    remedies = REMEDIES

    def __init__(self, router: Router, alarm: PacketLog | None) -> None:
        """Without `alarm`, only the routine check finds a sender of incomplete datagrams."""
        # Other features report their limits here, too.
        self.report = LimitReport(router.node)
        self._crowding = Crowding(router.node, router.kernel, self.report)
        self._watch = LimitWatch(router.node, router.kernel, self.report, alarm)
        self._has_alarm = alarm is not None
        self._drops = Drops(router.kernel, router.threads.reconcile)

    async def run(self, gossip: GossipAsyncStub, ipam: IpamAsyncStub) -> None:
        """See `Feature`."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._crowding.run())
            tasks.create_task(self._watch.run())

    def close(self) -> None:
        """See `Feature`."""
        self._watch.close()
        self._crowding.close()

    def plan(self, inputs: Inputs) -> Share:
        """See `Feature`."""
        return Share(rules.Rules(tables.neighbours(), has_alarm=self._has_alarm))

    def metrics(self) -> Iterable[Metric]:
        """See `Feature`."""
        from weave_router.features.limits.metrics import collect

        return collect(self._drops.latest())
