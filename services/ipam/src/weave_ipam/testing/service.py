"""The fake of ipam keeps the allocations of one node in memory, and reports the rings of a test."""

from __future__ import annotations

import itertools
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from weave.ipam.v1 import ipam_pb2 as pb
from weave.ipam.v1.ipam_pb2_grpc import IpamServicer, add_IpamServicer_to_server
from weave_ipam.service.rpc import view_to_proto
from weave_model.attachment import AttachmentKey
from weave_model.errors import Conflict, Invalid
from weave_model.prefix import Family, Prefix
from weave_model.ring import RingView
from weave_runtime.rpc.messages import read_interface, read_key, write_address, write_key
from weave_runtime.rpc.server import Server
from weave_runtime.rpc.watch import Table
from weave_runtime.rpc.watch_messages import event_encoder

UNIVERSE = Prefix.parse("10.32.0.0/12")


@dataclass(frozen=True, slots=True)
class Held:
    """An allocation. Its addresses have the prefix length of their subnet: `10.32.0.2/12`."""

    addresses: tuple[str, ...]
    generation: int

    @property
    def hosts(self) -> list[Prefix]:
        return [read_interface(text, "addresses")[0] for text in self.addresses]


class FakeIpam(IpamServicer):
    """A test may change `held`, `rings` and `not_ready` at any time. New addresses are IPv4."""

    def __init__(self, *rings: RingView) -> None:
        self.held: dict[AttachmentKey, Held] = {}
        self.not_ready = ""
        self.rings: Table[Family, RingView] = Table()
        self.rings.update({ring.family: ring for ring in rings})
        self.rings.complete()
        self._numbers = itertools.count(1)

    def server(self, socket_path: Path) -> Server:
        """Returns a server for `async with`."""
        server = Server(socket_path, ready=str, grace_s=0)
        server.add(add_IpamServicer_to_server, self)
        return server

    async def Allocate(self, request: pb.AllocateRequest, context: Any) -> pb.AllocateResponse:
        key = read_key(request.key)
        existed = key in self.held
        if not existed:
            number = next(self._numbers)
            subnet = Prefix.parse(request.subnets[0]) if request.subnets else UNIVERSE
            host = Prefix.host(Family.IPV4, subnet.address + number)
            if request.requested:
                host = Prefix.parse(request.requested[0])
            if any(host in other.hosts for other in self.held.values()):
                raise Conflict(f"{host} is held by another attachment")
            self.held[key] = Held((f"{write_address(host)}/{subnet.length}",), number)
        held = self.held[key]
        return pb.AllocateResponse(
            addresses=held.addresses, generation=held.generation, existed=existed
        )

    async def Claim(self, request: pb.ClaimRequest, context: Any) -> pb.ClaimResponse:
        claimed = Held(tuple(request.addresses), next(self._numbers))
        for host in claimed.hosts:
            if not UNIVERSE.contains(host):
                raise Invalid(f"{host} is outside {UNIVERSE}")
        held = self.held.setdefault(read_key(request.key), claimed)
        return pb.ClaimResponse(generation=held.generation)

    async def Lookup(self, request: pb.LookupRequest, context: Any) -> pb.LookupResponse:
        held = self.held.get(read_key(request.key), Held((), 0))
        return pb.LookupResponse(addresses=map(str, held.hosts), generation=held.generation)

    async def Release(self, request: pb.ReleaseRequest, context: Any) -> pb.ReleaseResponse:
        key = read_key(request.key)
        if key not in self.held or request.generation not in (0, self.held[key].generation):
            return pb.ReleaseResponse()
        return pb.ReleaseResponse(released=map(str, self.held.pop(key).hosts))

    async def List(self, request: pb.ListRequest, context: Any) -> pb.ListResponse:
        return pb.ListResponse(
            allocations=[
                pb.Allocation(key=write_key(key), addresses=map(str, held.hosts))
                for key, held in self.held.items()
                if request.network in ("", key.network)
            ]
        )

    async def WatchRing(
        self, request: pb.WatchRingRequest, context: Any
    ) -> AsyncIterator[pb.WatchRingResponse]:
        async for event in self.rings.subscribe(request.resume_token):
            yield _ring_event(event)

    async def GetStatus(self, request: pb.GetStatusRequest, context: Any) -> pb.GetStatusResponse:
        return pb.GetStatusResponse(ready=not self.not_ready, reason=self.not_ready)


def _ring(_: Family, view: RingView) -> pb.RingView:
    return view_to_proto(view)


_ring_event = event_encoder(pb.WatchRingResponse, "ring", _ring)
