"""The cluster as the services of one node know it."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from dataclasses import replace
from typing import Any

import grpc

from weave.cni.v1 import cni_pb2
from weave.diagnosis.v1.diagnosis_pb2 import WhyRequest
from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2
from weave_cli.console.failure import Failure
from weave_cli.diagnosis.why.command import diagnose
from weave_cli.diagnosis.why.printing import is_fault, printed
from weave_cli.policies.flows import NO_NPC
from weave_cli.sources.answers import Answers, left_by
from weave_cli.web.access import Access, Pace
from weave_cli.web.cluster_flows import cluster_flows
from weave_cli.web.documents import Follower
from weave_cli.web.model import Cluster, Pod
from weave_cli.web.reading import read
from weave_client import Allocation, AsyncNode, Flows, Record, ServiceError, Verdict, errors_of
from weave_model.attachment import NODE_CONTAINER_ID

# A service that hangs must not hold up the others for long.
_TIMEOUT_S = 1.0
_SHORT_ID = 12
_NODES_AT_ONCE = 16
# npc answers in about a millisecond, but a remote client may ask only ten times a second.
_MOST_VERDICTS, _MOST_REMOTE_VERDICTS = 5000, 600
_ONE_NODE = "this page asks only its own node. That of `kubectl weave web` asks all"
_ALONE = (
    "This page examines the two nodes one by one, and the router of the other may not answer it."
)
_LOST = (grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.UNAVAILABLE)

_ASK: Mapping[str, Callable[[AsyncNode], Awaitable[Any]]] = {
    "gossip": lambda n: n.gossip.GetStatus(gossip_pb2.GetStatusRequest(), timeout=_TIMEOUT_S),
    "ipam": lambda n: n.ipam.GetStatus(ipam_pb2.GetStatusRequest(), timeout=_TIMEOUT_S),
    "router": lambda n: n.router.GetStatus(router_pb2.GetStatusRequest(), timeout=_TIMEOUT_S),
    "cni": lambda n: n.cni.GetStatus(cni_pb2.GetStatusRequest(), timeout=_TIMEOUT_S),
    "npc": lambda n: n.npc.GetStatus(npc_pb2.GetStatusRequest(), timeout=_TIMEOUT_S),
}


class NodeSource:
    """Asks the services. While one is down, its last answer stays valid."""

    def __init__(self, access: Access, fast: AsyncNode, documents: Follower) -> None:
        self._access = access
        self._fast = fast
        self._pace = Pace()
        self._documents = documents
        self._answers: dict[str, Any] = {}
        self._allocations: tuple[Allocation, ...] = ()

    @property
    def has_all_flows(self) -> bool:
        """Whether `flows` has the connections of all nodes."""
        return self._access.is_remote

    @property
    def most_verdicts(self) -> int:
        """How many calls of `verdict` one question of the page may make."""
        return _MOST_REMOTE_VERDICTS if self._access.is_remote else _MOST_VERDICTS

    async def cluster(self) -> Cluster:
        """The current state. The reasons of missing answers are problems in it."""
        services = [name for name in _ASK if name != "npc" or self._has_npc]
        listing = asyncio.create_task(self._list())
        reasons = await asyncio.gather(*map(self._ask, services))
        await listing
        problems = {name: reason for name, reason in zip(services, reasons, strict=True) if reason}
        left = left_by(problems, None if self._access.is_remote else self._access.address)
        answers = Answers(**self._answers, problems=problems, left=left)
        documents = self._documents.documents()
        return read(answers, replace(documents, pods=self._own_count() | dict(documents.pods)))

    def flows(self) -> AsyncIterator[Flows]:
        """New and blocked connections. Raises Failure and ServiceError."""
        if self._lacks_npc:
            raise Failure(NO_NPC)
        if self.has_all_flows:
            return cluster_flows(self._access, lambda: self._hosts().values())
        return self._fast.watch_flows()

    async def records(
        self, last: dt.timedelta, namespace: str
    ) -> tuple[list[Record], dict[str, str]]:
        """Those of the nodes, with verdicts, and the cause for each node without an answer."""
        found: list[Record] = []
        missing: dict[str, str] = {}
        turns, hosts = asyncio.Semaphore(_NODES_AT_ONCE), self._hosts()

        async def ask(peer: str, name: str) -> None:
            is_own = peer == self._own_name
            if not is_own and not (self._access.is_remote and peer in hosts):
                missing[name] = "it is unreachable" if self._access.is_remote else _ONE_NODE
                return
            access = self._access if is_own else self._access.to(hosts[peer])
            try:
                async with turns, access.fast() as node:
                    found.append(await node.record(last, namespace, explain=True))
            except ServiceError as error:
                missing[name] = NO_NPC if self._lacks_npc else str(error)

        peers = self._answers["gossip"].peers if "gossip" in self._answers else ()
        names = {self._own_name: "this node"} | {e.name: e.nickname or e.name for e in peers}
        await asyncio.gather(*(ask(peer, name) for peer, name in names.items()))
        return found, dict(sorted(missing.items()))

    def pods(self, peer: str = "") -> Iterator[Pod]:
        """The pods of one node, or of all. Without npc, only those of this node are known."""
        # One node after the other, because all pods of a large cluster take some ten megabytes.
        everyone = dict.fromkeys((self._own_name, *self._documents.documents().pods))
        for each in [peer] if peer else everyone:
            published = self._documents.pods(each)
            yield from published
            if each == self._own_name and not published:
                yield from map(_pod, self._own())

    async def verdict(self, source: str, destination: str, port: int) -> Verdict:
        """Whether the policies allow a TCP connection. Raises ServiceError."""
        if self._access.is_remote:
            await self._pace.turn()
        return await self._fast.explain(source, destination, port)

    async def why(self, source: str, destination: str, port: int) -> str:
        """What `weave why` prints about a TCP connection."""
        near = dict.fromkeys(filter(None, map(self._near, (source, destination))))
        request = WhyRequest(source=source, destination=destination, port=str(port))

        def ask() -> str:
            # A remote client may not ask one router through another, so it asks each end's node.
            answers = []
            for access in near or [self._access]:
                with access.node() as node:
                    answers.append(diagnose(node, request))
            answer = max(answers, key=is_fault)
            if len(answers) > 1:
                answer.conclusion.append(_ALONE)
            return printed(answer)[0]

        try:
            # It asks many questions one after the other.
            return await asyncio.to_thread(ask)
        except (Failure, ServiceError) as error:
            return str(error)

    @property
    def _has_npc(self) -> bool:
        return "cni" in self._answers and self._answers["cni"].enforces_policy

    @property
    def _lacks_npc(self) -> bool:
        return "cni" in self._answers and not self._has_npc

    @property
    def _own_name(self) -> str:
        return self._answers["gossip"].name if "gossip" in self._answers else ""

    def _hosts(self) -> Mapping[str, str]:
        """The addresses of the reachable nodes, by peer name."""
        return {
            peer.name: peer.underlay_addresses[0]
            for peer in (self._answers["gossip"].peers if "gossip" in self._answers else ())
            if peer.reachable and peer.underlay_addresses
        }

    def _near(self, pod: str) -> Access | None:
        """The node of a pod's name or address. A remote client cannot pass a question on."""
        if self._access.is_remote:
            for peer, host in self._hosts().items():
                if any(pod in (each.name, *each.addresses) for each in self._documents.pods(peer)):
                    return self._access.to(host)
        return None

    def _own(self) -> list[Allocation]:
        return [each for each in self._allocations if each.container_id != NODE_CONTAINER_ID]

    def _own_count(self) -> dict[str, int]:
        return {self._own_name: len(self._own())}

    async def _ask(self, service: str) -> str:
        """The reason why there is no answer. Empty: there is one."""
        try:
            with errors_of(service):
                self._answers[service] = await _ASK[service](self._fast)
        except ServiceError as error:
            if self._access.is_remote and error.code in _LOST:
                # gRPC's text differs from one attempt to the next, and each would be an event.
                return f"no answer from {self._access.address}"
            # gRPC says only "Deadline Exceeded", also if the service is down.
            if error.code is grpc.StatusCode.DEADLINE_EXCEEDED:
                return f"no answer within {_TIMEOUT_S:g} s"
            return str(error)
        return ""

    async def _list(self) -> None:
        # `_ask` reports that ipam is down.
        with contextlib.suppress(ServiceError, TimeoutError):
            async with asyncio.timeout(_TIMEOUT_S):
                self._allocations = await self._fast.allocations()


def _pod(allocation: Allocation) -> Pod:
    name = allocation.pod or f"container {allocation.container_id[:_SHORT_ID]}"
    return Pod(name, allocation.addresses)
