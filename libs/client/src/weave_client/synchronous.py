"""The services of one node, for programs without asyncio."""

from __future__ import annotations

import datetime as dt
import os
import time
from collections.abc import Iterator
from typing import Any, Self, TypeVar

import grpc

from weave.cni.v1 import cni_pb2_grpc
from weave.diagnosis.v1 import diagnosis_pb2_grpc
from weave.gossip.v1 import gossip_pb2_grpc
from weave.host.v1 import host_pb2_grpc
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
    GivenChannel,
    RemoteChannels,
)
from weave_client.errors import LOST, NotAnswering, ServiceError, errors_of
from weave_client.record import Record
from weave_client.values import Allocation, Drop, Flows, Path, Peer, Verdict

V = TypeVar("V")


class Node:
    """Asks the services of one node. Use it in `with`, or call `close` at the end.

    `address` is the folder with the sockets of the services. With `certificates` it is "host:port"
    of a node that serves remote clients.

    Each method that returns its answer at once raises ServiceError, and waits at most `timeout_s`.
    A method that yields its answers continues after a restart of the service. It raises
    ServiceError if the service refuses the call, or if there is no connection at the beginning.

    `gossip`, `ipam`, `router`, `npc`, `cni` and `diagnosis` are the gRPC stubs, for all other
    calls. Use `errors_of` with them.
    """

    def __init__(
        self,
        address: str | os.PathLike[str] = RUN_DIR,
        certificates: Certificates | None = None,
        *,
        timeout_s: float = ANSWER_TIMEOUT_S,
    ) -> None:
        # The folder with the sockets. None for a node on another machine.
        self.run_dir = None if certificates else os.fspath(address)
        self._timeout_s = timeout_s
        self._channels: Channels[grpc.Channel] = (
            RemoteChannels(address, certificates, grpc.secure_channel)
            if certificates
            else Channels(address, grpc.insecure_channel)
        )

    @classmethod
    def through(cls, channel: grpc.Channel) -> Self:
        """Returns the node that this channel leads to. `close` closes the channel."""
        node = cls()
        node.run_dir, node._channels = None, GivenChannel(channel)
        return node

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes all connections. Idempotent."""
        for channel in self._channels.take_all():
            channel.close()

    def allocations(self) -> tuple[Allocation, ...]:
        """The addresses that this node has given to pods and to itself."""
        return self._ask(calls.allocations())

    def peers(self) -> tuple[Peer, ...]:
        """All nodes of the mesh with this one, sorted by name."""
        return self._ask(calls.peers())

    def watch_peers(self) -> Iterator[tuple[Peer, ...]]:
        """Yields what `peers` returns, now and after each change."""
        return self._watch(calls.watch_peers())

    def paths(self) -> tuple[Path, ...]:
        """The way of pod packets to each other node."""
        return self._ask(calls.paths())

    def drops(self) -> tuple[Drop, ...]:
        """The latest connections that policies of this node blocked, at most 100."""
        return self._ask(calls.drops())

    def watch_drops(self) -> Iterator[Drop]:
        """Yields each connection that policies of this node block from now on."""
        return self._watch(calls.watch_drops())

    def flows(self, pod: str = "", *, only_blocked: bool = False, namespace: str = "") -> Flows:
        """The open connections of this node's pods, and the latest blocked ones.

        `pod` ("namespace/name") and `namespace` limit them to those with such a pod at either end.
        """
        return self._ask(calls.flows(pod, only_blocked=only_blocked, namespace=namespace))

    def watch_flows(
        self, pod: str = "", *, only_blocked: bool = False, namespace: str = ""
    ) -> Iterator[Flows]:
        """Yields new and blocked connections from now on, at most once a second."""
        return self._watch(calls.watch_flows(pod, only_blocked=only_blocked, namespace=namespace))

    def record(
        self, last: dt.timedelta | None = None, namespace: str = "", *, explain: bool = False
    ) -> Record:
        """Which workloads have talked to whom on this node, in the `last` time or in eight days.

        With `explain`, each edge has the verdict of the present policies.
        """
        return self._ask(calls.record(last, namespace, explain=explain))

    def explain(
        self, source: str, destination: str, port: int | None = None, protocol: str = "TCP"
    ) -> Verdict:
        """Whether network policies allow a connection, and which policy decides.

        An end is "namespace/pod", an address, or "outside". Without a port it is about ICMP.
        """
        return self._ask(calls.explain(source, destination, port, protocol))

    @property
    def gossip(self) -> gossip_pb2_grpc.GossipStub:
        """The mesh. Raises NotAnswering, as do the other stubs."""
        return gossip_pb2_grpc.GossipStub(self._channels["gossip"])

    @property
    def ipam(self) -> ipam_pb2_grpc.IpamStub:
        """The addresses."""
        return ipam_pb2_grpc.IpamStub(self._channels["ipam"])

    @property
    def router(self) -> router_pb2_grpc.RouterStub:
        """The data path."""
        return router_pb2_grpc.RouterStub(self._channels["router"])

    @property
    def npc(self) -> npc_pb2_grpc.NpcStub:
        """The network policies."""
        return npc_pb2_grpc.NpcStub(self._channels["npc"])

    @property
    def cni(self) -> cni_pb2_grpc.CniStub:
        """The interfaces of pods."""
        return cni_pb2_grpc.CniStub(self._channels["cni"])

    @property
    def host(self) -> host_pb2_grpc.HostStub:
        """The names of containers. Only plain hosts have this service."""
        return host_pb2_grpc.HostStub(self._channels["host"])

    @property
    def diagnosis(self) -> diagnosis_pb2_grpc.DiagnosisStub:
        """Questions about the whole node, such as why a connection fails."""
        return diagnosis_pb2_grpc.DiagnosisStub(self._channels["diagnosis"])

    def _ask(self, call: calls.Call[V]) -> V:
        method: Any = getattr(getattr(self, call.service), call.method)
        timeout_s = self._timeout_s and max(self._timeout_s, call.patience_s)
        with errors_of(call.service):
            try:
                return call.read(method(call.request, timeout=timeout_s))
            except grpc.RpcError:
                # If the service is down, this names the socket.
                self._channels.probe(call.service)
                raise

    def _watch(self, watch: calls.Watch[V]) -> Iterator[V]:
        method: Any = getattr(getattr(self, watch.service), watch.method)
        has_begun = False
        while not self._channels.are_closed:
            stream = method(watch.request, wait_for_ready=has_begun)
            has_begun = True
            try:
                with errors_of(watch.service):
                    for message in stream:
                        yield from watch.read(message)
            except ServiceError as error:
                if error.code not in LOST or isinstance(error, NotAnswering):
                    raise
            finally:
                stream.cancel()
            time.sleep(WATCH_PAUSE_S)
