"""Connects egress to the router. It loads the other modules only when the node needs them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from google.protobuf.message import Message

from weave.router.v1 import router_pb2 as pb
from weave_model.prefix import Prefix
from weave_router.core.attach.attachments import Record
from weave_router.core.planner.inputs import Inputs, Share
from weave_router.core.state import KernelState
from weave_router.features.egress.chart_values import Live
from weave_router.features.egress.problems import REMEDIES
from weave_router.node.feature import Feature
from weave_router.router import Router
from weave_runtime.rpc.messages import read_address, read_key

if TYPE_CHECKING:
    from prometheus_client import Metric

    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub
    from weave_router.features.egress.keeper import EgressKeeper


class Egress(Feature):
    """Passes each call on to the keeper, if there is one."""

    remedies = REMEDIES

    def __init__(self, router: Router, live: Live) -> None:
        # Only with entries, or with what they have left in the kernel.
        self.keeper: EgressKeeper | None = None
        self._router = router
        self._node = router.node
        self._version, self._changes = live
        # The version before a change that the kernel has not taken yet.
        self._former_version: int | None = None

    async def start(self, found: KernelState) -> None:
        """See `Feature`."""
        if self._node.settings.egress or found.has_egress:
            await self._load(found)

    async def run(self, gossip: GossipAsyncStub, ipam: IpamAsyncStub) -> None:
        """Runs the keeper, and takes new entries from the chart."""
        async with asyncio.TaskGroup() as tasks:
            if self.keeper:
                tasks.create_task(self.keeper.run(gossip))
            while self._changes and (told := await anext(self._changes)):
                if told.entries != self._node.settings.egress:
                    if (keeper := self.keeper) is None:
                        keeper = await self._load(KernelState())
                        tasks.create_task(keeper.run(gossip))
                    self._node.settings = replace(self._node.settings, egress=told.entries)
                    keeper.follow()
                    former = self.version_in_force()
                    is_taken = await self._router.reconciler.write_rules()
                    self._former_version = None if is_taken else former
                self._version = told.version

    def plan(self, inputs: Inputs) -> Share:
        """See `Feature`."""
        return self.keeper.plan(inputs) if self.keeper else Share()

    def selects(self, record: Record) -> bool:
        """See `Feature`."""
        return self.keeper is not None and self.keeper.selects(record)

    async def admit(self, record: Record, is_wanted: Callable[[], bool]) -> None:
        """See `Feature`."""
        if self.keeper:
            await self.keeper.admit(record, is_wanted)

    def mark(self, record: Record, destination: Prefix) -> int:
        """See `Feature`."""
        return self.keeper.report.choice(record, destination)[1] if self.keeper else 0

    async def answer(self, request: Message, response: Message) -> None:
        """See `Feature`."""
        match request, response:
            case _, pb.GetStatusResponse() as status:
                status.settings_version = self.version_in_force()
                status.egress.extend(self.keeper.report.status() if self.keeper else ())
            case pb.InspectRequest(bound=False) as asked, pb.InspectResponse() as view:
                record = self._node.attachments.get(read_key(asked.key))
                if self.keeper and record:
                    destination = read_address(asked.destination, "destination")
                    if choice := self.keeper.report.choice(record, destination)[0]:
                        view.egress.CopyFrom(choice)
            case _:
                pass

    def metrics(self) -> Iterable[Metric]:
        """See `Feature`."""
        from weave_router.features.egress.metrics import collect

        return collect(self.keeper.report) if self.keeper else ()

    def version_in_force(self) -> int:
        """The version of the ConfigMap whose entries the kernel has."""
        if self._router.reconciler.has_rules:
            self._former_version = None
        return self._version if self._former_version is None else self._former_version

    async def _load(self, found: KernelState) -> EgressKeeper:
        from weave_router.features.egress.keeper import EgressKeeper

        keeper = EgressKeeper(self._router, found)
        await keeper.start()
        self.keeper = keeper
        return keeper
