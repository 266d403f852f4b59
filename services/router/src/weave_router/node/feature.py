"""The interface between the router and its features."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType
from typing import TYPE_CHECKING

from weave_router.core.planner.inputs import Inputs, Share

if TYPE_CHECKING:
    from google.protobuf.message import Message
    from prometheus_client import Metric

    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub
    from weave_model.prefix import Prefix
    from weave_router.core.attach.attachments import Record
    from weave_router.core.state import KernelState
    from weave_router.node.problems import FeatureKind


class Feature:
    """A feature overrides what it needs, and connects to `node.signals` in its constructor.

    Belongs to the event loop.
    """

    # The kinds of its problems, each with what a user can do about it.
    remedies: Mapping[FeatureKind, str] = MappingProxyType({})

    async def start(self, found: KernelState) -> None:
        """Takes over what the former process left. Comes before the first plan."""

    async def run(self, gossip: GossipAsyncStub, ipam: IpamAsyncStub) -> None:
        """Does its work in the background, until it is cancelled."""

    async def reset(self) -> list[str]:
        """Removes its objects outside the plan from the kernel. Returns those that stay."""
        return []

    def close(self) -> None:
        """Ends the work in progress. Everything in the kernel stays."""

    def plan(self, inputs: Inputs) -> Share:
        """Its share of a round. The reconciler writes and restores that. Never blocks."""
        return Share()

    def watches(self, table: str, chain: str) -> bool:
        """Whether a new rule in this chain of another program needs a round."""
        return False

    def selects(self, record: Record) -> bool:
        """Whether the port of this pod must wait for `admit`."""
        return False

    async def admit(self, record: Record, is_wanted: Callable[[], bool]) -> None:
        """Returns when the port of a selected pod may open. Raises DomainError.

        `is_wanted` tells whether the caller still waits. A DEL and a stop wait for this call.
        """

    def mark(self, record: Record, destination: Prefix) -> int:
        """The mark with which its rules route such a packet of a pod. 0: none."""
        return 0

    async def answer(self, request: Message, response: Message) -> None:
        """Does its part of a gRPC call, and fills in its fields. Raises DomainError."""

    def metrics(self) -> Iterable[Metric]:
        """Imports `prometheus_client` only when it is called."""
        return ()
