"""The services of one node, for programs with asyncio."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import os
from collections.abc import AsyncIterator, Iterator
from typing import Any, Self, TypeVar

import grpc

from weave.cni.v1 import cni_pb2_grpc
from weave.diagnosis.v1 import diagnosis_pb2_grpc
from weave.gossip.v1 import gossip_pb2_grpc
from weave.ipam.v1 import ipam_pb2_grpc
from weave.npc.v1 import npc_pb2_grpc
from weave.router.v1 import router_pb2_grpc
from weave_client import calls
from weave_client.channels import (
    ANSWER_TIMEOUT_S,
    RUN_DIR,
    WATCH_PAUSE_S,
    Certificates,
    Channels,
    RemoteChannels,
)
from weave_client.errors import LOST, NotAnswering, ServiceError, errors_of
from weave_client.record import Record
from weave_client.values import Allocation, Drop, Flows, Path, Peer, Verdict

V = TypeVar("V")


class AsyncNode:
    """Has the methods of `Node`, for `async with`, `await` and `async for`.

    A node belongs to the event loop that uses it first.
    """

    def __init__(
        self,
        address: str | os.PathLike[str] = RUN_DIR,
        certificates: Certificates | None = None,
        *,
        timeout_s: float = ANSWER_TIMEOUT_S,
    ) -> None:
        self._timeout_s = timeout_s
        self._channels: Channels[grpc.aio.Channel] = (
            RemoteChannels(address, certificates, grpc.aio.secure_channel)
            if certificates
            else Channels(address, grpc.aio.insecure_channel)
        )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes all connections. Idempotent."""
        for channel in self._channels.take_all():
            await channel.close()

    async def allocations(self) -> tuple[Allocation, ...]:
        """The addresses that this node has given to pods and to itself."""
        return await self._ask(calls.allocations())

    async def peers(self) -> tuple[Peer, ...]:
        """All nodes of the mesh with this one, sorted by name."""
        return await self._ask(calls.peers())

    def watch_peers(self) -> AsyncIterator[tuple[Peer, ...]]:
        """Yields what `peers` returns, now and after each change."""
        return self._watch(calls.watch_peers())

    async def paths(self) -> tuple[Path, ...]:
        """The way of pod packets to each other node."""
        return await self._ask(calls.paths())

    async def drops(self) -> tuple[Drop, ...]:
        """The latest connections that policies of this node blocked, at most 100."""
        return await self._ask(calls.drops())

    def watch_drops(self) -> AsyncIterator[Drop]:
        """Yields each connection that policies of this node block from now on."""
        return self._watch(calls.watch_drops())

    async def flows(
        self, pod: str = "", *, only_blocked: bool = False, namespace: str = ""
    ) -> Flows:
        """The connections of this node's pods. See `Node.flows`."""
        return await self._ask(calls.flows(pod, only_blocked=only_blocked, namespace=namespace))

    def watch_flows(
        self, pod: str = "", *, only_blocked: bool = False, namespace: str = ""
    ) -> AsyncIterator[Flows]:
        """Yields new and blocked connections from now on, at most once a second."""
        return self._watch(calls.watch_flows(pod, only_blocked=only_blocked, namespace=namespace))

    async def record(
        self, last: dt.timedelta | None = None, namespace: str = "", *, explain: bool = False
    ) -> Record:
        """Which workloads have talked to whom on this node, in the `last` time or in eight days.

        With `explain`, each edge has the verdict of the present policies.
        """
        return await self._ask(calls.record(last, namespace, explain=explain))

    async def explain(
        self, source: str, destination: str, port: int | None = None, protocol: str = "TCP"
    ) -> Verdict:
        """Whether network policies allow a connection. See `Node.explain`."""
        return await self._ask(calls.explain(source, destination, port, protocol))

    @property
    def gossip(self) -> gossip_pb2_grpc.GossipAsyncStub:
        """The mesh. Raises NotAnswering, as do the other stubs."""
        return gossip_pb2_grpc.GossipStub(self._channels["gossip"])

    @property
    def ipam(self) -> ipam_pb2_grpc.IpamAsyncStub:
        """The addresses."""
        return ipam_pb2_grpc.IpamStub(self._channels["ipam"])

    @property
    def router(self) -> router_pb2_grpc.RouterAsyncStub:
        """The data path."""
        return router_pb2_grpc.RouterStub(self._channels["router"])

    @property
    def npc(self) -> npc_pb2_grpc.NpcAsyncStub:
        """The network policies."""
        return npc_pb2_grpc.NpcStub(self._channels["npc"])

    @property
    def cni(self) -> cni_pb2_grpc.CniAsyncStub:
        """The interfaces of pods."""
        return cni_pb2_grpc.CniStub(self._channels["cni"])

    @property
    def diagnosis(self) -> diagnosis_pb2_grpc.DiagnosisAsyncStub:
        """Questions about the whole node, such as why a connection fails."""
        return diagnosis_pb2_grpc.DiagnosisStub(self._channels["diagnosis"])

    async def _ask(self, call: calls.Call[V]) -> V:
        method: Any = getattr(getattr(self, call.service), call.method)
        timeout_s = self._timeout_s and max(self._timeout_s, call.patience_s)
        with self._errors_of(call.service):
            try:
                return call.read(await method(call.request, timeout=timeout_s))
            except grpc.RpcError:
                # If the service is down, this names the socket.
                self._channels.probe(call.service)
                raise

    async def _watch(self, watch: calls.Watch[V]) -> AsyncIterator[V]:
        method: Any = getattr(getattr(self, watch.service), watch.method)
        has_begun = False
        while not self._channels.are_closed:
            stream = method(watch.request, wait_for_ready=has_begun)
            has_begun = True
            try:
                with self._errors_of(watch.service):
                    async for message in stream:
                        for value in watch.read(message):
                            yield value
            except ServiceError as error:
                if error.code not in LOST or isinstance(error, NotAnswering):
                    raise
            finally:
                stream.cancel()
            await asyncio.sleep(WATCH_PAUSE_S)

    @contextlib.contextmanager
    def _errors_of(self, service: str) -> Iterator[None]:
        """Like `errors_of`. If the node is closed during a call, only the call ends."""
        try:
            with errors_of(service):
                yield
        except asyncio.CancelledError as error:
            # gRPC reports a closed channel as if the task of the caller were cancelled.
            task = asyncio.current_task()
            if not self._channels.are_closed or task is None or task.cancelling():
                raise
            reason = "the node was closed during the call"
            raise ServiceError(f"{service}: {reason}", grpc.StatusCode.CANCELLED, reason) from error
