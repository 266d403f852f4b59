"""The gRPC interface `weave.ipam.v1.Ipam`. Its contract is in the proto file."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, Protocol

from weave.ipam.v1 import ipam_pb2, ipam_pb2_grpc
from weave_ipam.audit.findings import Finding
from weave_ipam.core.values.results import Claimed, Left, Reclaimed, Released, Status
from weave_ipam.driver.owner import Owner
from weave_ipam.service import rpc
from weave_ipam.service.problems import problems
from weave_model.errors import Absent, Invalid, NotReady
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_model.problem import Problem
from weave_model.ring import RingView
from weave_runtime.problems.problem_list import write_problems
from weave_runtime.rpc.client import time_left
from weave_runtime.rpc.messages import read_all, read_host, read_key, read_workload, write_address
from weave_runtime.rpc.watch import Table
from weave_runtime.rpc.watch_messages import event_encoder
from weave_runtime.store import unreadable
from weave_runtime.tasks import retried

# For callers without a timeout. No container runtime waits longer for an ADD.
LIMIT_S = 300.0
# Calls that only read or release wait for the disk at most.
SHORT_LIMIT_S = 30.0


class _RingMessages:
    """Converts a ring once for all watchers."""

    def __init__(self) -> None:
        self._last: dict[Family, tuple[RingView, ipam_pb2.RingView]] = {}

    def __call__(self, family: Family, view: RingView) -> ipam_pb2.RingView:
        if family not in self._last or self._last[family][0] is not view:
            self._last[family] = view, rpc.view_to_proto(view)
        return self._last[family][1]


class Node(Protocol):
    """The parts of the process that the service needs."""

    @property
    def ring(self) -> Table[Family, RingView]:
        """The rings for watchers."""
        ...

    @property
    def store_name(self) -> str:
        """The place of the state, for texts."""
        ...

    @property
    def name(self) -> PeerName | None:
        """The name of this peer. None: gossip has not answered yet."""

    def reason(self) -> str:
        """The reason why an Allocate would fail. Empty: it would succeed, or the range is full."""

    async def owner(self, timeout_s: float) -> Owner:
        """The owner of the allocator. Raises Starting while there is none."""

    def status(self) -> Status | None:
        """None: there is no allocator yet."""

    async def check(self, *, repair: bool) -> list[tuple[Finding, bool]]:
        """Returns all findings, and whether each was repaired. Raises DomainError."""

    def observe_allocation(self, seconds: float) -> None:
        """Counts the duration of an allocation."""


class IpamService(ipam_pb2_grpc.IpamServicer):
    """Converts messages and passes requests to the owner."""

    def __init__(
        self,
        node: Node,
        clock: Callable[[], float] = time.monotonic,
        state_dir: Path | None = None,
        hold_file: Path | None = None,
    ) -> None:
        self._hold_file = hold_file
        self._state_dir = state_dir
        self._node = node
        self._ring_event = event_encoder(ipam_pb2.WatchRingResponse, "ring", _RingMessages())
        self._clock = clock

    async def Allocate(
        self, request: ipam_pb2.AllocateRequest, context: Any
    ) -> ipam_pb2.AllocateResponse:
        if self._hold_file and self._hold_file.exists():
            raise NotReady("an adoption has not finished: `weave launch` continues it")
        key = read_key(request.key)
        workload = read_workload(request.workload)
        subnets = rpc.one_per_family(
            read_all(rpc.read_subnet, request.subnets, "subnets"), "subnets"
        )
        requested = rpc.one_per_family(
            read_all(read_host, request.requested, "requested"), "requested addresses"
        )
        if request.only_named and not (subnets or requested):
            raise Invalid("only_named needs a subnet or a requested address")
        started = self._clock()
        limit_s = time_left(context, LIMIT_S)
        owner = await self._node.owner(limit_s)
        outcome, existed = await owner.allocate(
            lambda id_, now: owner.allocator.allocate(
                id_, key, workload, subnets, requested, now, only_named=request.only_named
            ),
            key,
            timeout_s=limit_s - (self._clock() - started),
            until_boot=request.until_boot,
        )
        self._node.observe_allocation(self._clock() - started)
        return ipam_pb2.AllocateResponse(
            addresses=[
                f"{write_address(issued.address)}/{issued.subnet.length}"
                for issued in outcome.addresses
            ],
            generation=outcome.generation,
            existed=existed,
        )

    async def Claim(self, request: ipam_pb2.ClaimRequest, context: Any) -> ipam_pb2.ClaimResponse:
        key = read_key(request.key)
        workload = read_workload(request.workload)
        addresses = read_all(read_host, request.addresses, "addresses")
        if not addresses:
            raise Invalid("no address to claim")
        limit_s = time_left(context, LIMIT_S)
        owner = await self._node.owner(limit_s)
        outcome = await owner.call(
            lambda id_, now: owner.allocator.claim(id_, key, workload, addresses, now),
            timeout_s=limit_s,
            key=key,
        )
        assert isinstance(outcome, Claimed)
        return ipam_pb2.ClaimResponse(generation=outcome.generation)

    async def Release(
        self, request: ipam_pb2.ReleaseRequest, context: Any
    ) -> ipam_pb2.ReleaseResponse:
        key = read_key(request.key)
        limit_s = time_left(context, SHORT_LIMIT_S)
        owner = await self._node.owner(limit_s)
        outcome = await owner.call(
            lambda id_, now: owner.allocator.release(id_, key, request.generation, now),
            timeout_s=limit_s,
            key=key,
        )
        assert isinstance(outcome, Released)
        return ipam_pb2.ReleaseResponse(released=map(str, outcome.addresses))

    async def Lookup(
        self, request: ipam_pb2.LookupRequest, context: Any
    ) -> ipam_pb2.LookupResponse:
        key = read_key(request.key)
        owner = await self._node.owner(time_left(context, SHORT_LIMIT_S))
        allocation = await owner.read(lambda: owner.allocator.lookup(key))
        if allocation is None:
            return ipam_pb2.LookupResponse()
        return ipam_pb2.LookupResponse(
            addresses=map(str, allocation.addresses),
            generation=allocation.generation,
        )

    async def List(self, request: ipam_pb2.ListRequest, context: Any) -> ipam_pb2.ListResponse:
        owner = await self._node.owner(time_left(context, SHORT_LIMIT_S))
        allocations = await owner.read(owner.allocator.allocations)
        return ipam_pb2.ListResponse(
            allocations=[
                rpc.allocation_to_proto(allocation)
                for allocation in allocations
                if request.network in ("", allocation.key.network)
            ]
        )

    async def Reclaim(
        self, request: ipam_pb2.ReclaimRequest, context: Any
    ) -> ipam_pb2.ReclaimResponse:
        limit_s = time_left(context, LIMIT_S)
        owner = await self._node.owner(limit_s)
        peer = owner.allocator.resolve_peer(request.peer)
        if peer is None:
            raise Absent(f"no peer is called {request.peer!r}")
        outcome = await owner.call(
            lambda id_, now: owner.allocator.reclaim(id_, peer, now), timeout_s=limit_s
        )
        assert isinstance(outcome, Reclaimed)
        return ipam_pb2.ReclaimResponse(peer=str(outcome.peer), addresses=str(outcome.addresses))

    async def Leave(self, _request: ipam_pb2.LeaveRequest, context: Any) -> ipam_pb2.LeaveResponse:
        limit_s = time_left(context, LIMIT_S)
        owner = await self._node.owner(limit_s)
        outcome = await owner.call(owner.allocator.leave, timeout_s=limit_s)
        assert isinstance(outcome, Left)
        return ipam_pb2.LeaveResponse(addresses=str(outcome.addresses))

    async def Prime(self, _request: ipam_pb2.PrimeRequest, context: Any) -> ipam_pb2.PrimeResponse:
        limit_s = time_left(context, LIMIT_S)
        owner = await self._node.owner(limit_s)
        await owner.call(owner.allocator.prime, timeout_s=limit_s)
        return ipam_pb2.PrimeResponse()

    async def WatchRing(
        self, request: ipam_pb2.WatchRingRequest, _context: Any
    ) -> AsyncIterator[ipam_pb2.WatchRingResponse]:
        async for event in self._node.ring.subscribe(request.resume_token):
            yield self._ring_event(event)

    async def Check(self, request: ipam_pb2.CheckRequest, _context: Any) -> ipam_pb2.CheckResponse:
        findings = await self._node.check(repair=request.repair)
        return ipam_pb2.CheckResponse(
            findings=[
                rpc.finding_to_proto(finding, repaired=repaired) for finding, repaired in findings
            ]
        )

    async def GetStatus(
        self, request: ipam_pb2.GetStatusRequest, _context: Any
    ) -> ipam_pb2.GetStatusResponse:
        answer = self._status(is_brief=request.brief)
        answer.problem_list.extend(write_problems(problems(answer)))
        return answer

    def problems(self) -> list[Problem]:
        """Returns its entries of the node's list."""
        return list(problems(self._status(is_brief=True)))

    def _status(self, *, is_brief: bool) -> ipam_pb2.GetStatusResponse:
        status = self._node.status()
        exhausted = status.exhausted if status else ""
        reason = self._node.reason() or exhausted
        return ipam_pb2.GetStatusResponse(
            name=str(self._node.name or ""),
            families=[
                rpc.family_to_proto(each, is_brief=is_brief)
                for each in (status.families if status else ())
            ],
            ready=not reason,
            reason=reason,
            store=self._node.store_name,
            exhausted=exhausted,
            failing_work=retried.failures(),
            unreadable_records=unreadable.files(self._state_dir),
        )
