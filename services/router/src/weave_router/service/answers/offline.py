"""Answers `weave why` from the kernel while the router is down.

The command runs this module as a child process, with its own rights. The arguments are ipam's
socket and a private one, on which it serves a part of router.proto until its input ends. It prints
`ready`, or why it cannot serve. It opens no store and repairs nothing.

Routes, links and settings of the host need no capability. Sandboxes need CAP_SYS_ADMIN, and traces
CAP_NET_ADMIN.
"""

# gRPC handlers bear the names of the proto, and all take a context.
# ruff: noqa: N802, ARG002

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from collections.abc import Iterable, Iterator
from functools import cached_property
from pathlib import Path
from typing import Any

import grpc

from weave.ipam.v1 import ipam_pb2
from weave.ipam.v1.ipam_pb2_grpc import IpamStub
from weave.router.v1 import router_pb2 as pb
from weave.router.v1.router_pb2_grpc import RouterServicer, add_RouterServicer_to_server
from weave_model.attachment import NODE_CONTAINER_ID
from weave_model.errors import Absent, DomainError, NotReady
from weave_netlink.socket import NetlinkSocket
from weave_router.core import naming
from weave_router.core.attach import host_check, sandbox
from weave_router.core.attach.attachments import Attachments, Phase, Record
from weave_router.core.changes.diff import Change
from weave_router.core.planner.switches import HOST_FORWARDING, device_forwarding
from weave_router.core.state import Sysctl
from weave_router.kernel import sysctl
from weave_router.kernel.firewall.nftables import Nftables, NftablesError
from weave_router.kernel.netlink import links
from weave_router.kernel.pods import found_pods, views
from weave_router.kernel.pods.pod_links import PodLinks
from weave_router.kernel.probes.traced_connections import TracedConnections
from weave_router.node import codec
from weave_router.service.answers import inspection
from weave_router.service.answers.connection_tracer import ConnectionTracer
from weave_runtime.rpc.client import connect
from weave_runtime.rpc.messages import read_address, read_key
from weave_runtime.rpc.server import Server

_IPAM_S = 5.0


class OfflineRouter(RouterServicer):
    """The pods to which ipam has given addresses, as the kernel shows them."""

    def __init__(
        self,
        netlink: NetlinkSocket,
        pod_links: PodLinks,
        allocations: Iterable[ipam_pb2.Allocation],
    ) -> None:
        self._pod_links = pod_links
        self._links = [links.decode(message) for message in netlink.dump(links.dump())]
        self._paths = found_pods.sandbox_paths(netlink)
        self._attachments = Attachments()
        self._items: list[pb.ListAttachmentsResponse.Item] = []
        old = os.environ.get("WEAVE_MIGRATION_FROM", "").replace(",", " ").split()
        self._status = pb.GetStatusResponse(exposed=True, migration_from=old)
        self._start(allocations)

    async def GetStatus(self, request: pb.GetStatusRequest, context: Any) -> pb.GetStatusResponse:
        """It has no paths, because there is no plan."""
        return self._status

    async def ListAttachments(
        self, request: pb.ListAttachmentsRequest, context: Any
    ) -> pb.ListAttachmentsResponse:
        """All of them."""
        return pb.ListAttachmentsResponse(items=self._items)

    async def Check(self, request: pb.CheckRequest, context: Any) -> pb.CheckResponse:
        """Only the differences that show without a plan."""
        return self._check(self._record(request))

    async def Inspect(self, request: pb.InspectRequest, context: Any) -> pb.InspectResponse:
        """`first` is absent if this process may not enter the sandbox."""
        record = self._record(request)
        destination = read_address(request.destination, "destination")
        if record.identity is not None:
            return inspection.write(views.look(record, destination, is_bound=request.bound))
        answer = inspection.write(views.look_at_host(record, destination))
        answer.ClearField("first")
        return answer

    async def Translate(self, request: pb.TranslateRequest, context: Any) -> pb.TranslateResponse:
        """It needs the router's own pods."""
        raise NotReady("it is down")

    async def TraceConnection(
        self, request: pb.TraceConnectionRequest, context: Any
    ) -> pb.TraceConnectionResponse:
        """See the proto."""
        if request.HasField("key") and self._record(request).identity is None:
            raise NotReady("it is down, and this command may not enter the pod")
        with _tracing():
            return await self._tracer.trace(request)

    async def TraceTunnel(
        self, request: pb.TraceTunnelRequest, context: Any
    ) -> pb.TraceTunnelResponse:
        """See the proto."""
        with _tracing():
            return await self._tracer.trace_tunnel(request)

    @cached_property
    def _tracer(self) -> ConnectionTracer:
        connections = TracedConnections(Nftables())
        return ConnectionTracer(self._attachments, contextlib.nullcontext, connections)

    def _start(self, allocations: Iterable[ipam_pb2.Allocation]) -> None:
        if not any(naming.is_own_device(each.name) for each in self._links):
            raise NotReady("this network namespace has no device of weave-net")
        for each in allocations:
            pod = pb.Attachment(key=each.key, addresses=each.addresses, workload=each.workload)
            link = naming.BRIDGE
            if each.key.container_id == NODE_CONTAINER_ID:
                pod.mac = naming.GATEWAY_MAC.hex(":")
                self._status.overlay_addresses.extend(each.addresses)
            else:
                link = self._adopt(pod).link
            self._items.append(
                pb.ListAttachmentsResponse.Item(
                    attachment=pod, host_interface=link, sandbox_exists=True
                )
            )

    def _adopt(self, pod: pb.Attachment) -> Record:
        """Completes `pod` with what its link and its sandbox show."""
        key = read_key(pod.key)
        link, alias, identity = naming.pod_link(key), naming.alias(key), None
        for end in (each for each in self._links if each.alias == alias and each.link):
            seen = found_pods.find_pod(end, self._paths, self._pod_links)
            link, identity = end.name, seen.identity if seen.found.mac else None
            pod.netns_path, pod.mac, pod.mtu = (
                seen.netns_path,
                seen.found.mac.hex(":"),
                seen.found.mtu,
            )
        record = Record(codec.read_attachment(pod), link, Phase.ACTIVE, pod.mtu, identity=identity)
        self._attachments.adopt(record)
        return record

    def _record(
        self, request: pb.CheckRequest | pb.InspectRequest | pb.TraceConnectionRequest
    ) -> Record:
        key = read_key(request.key)
        record = self._attachments.get(key)
        if record is None:
            raise Absent(f"{key} is not attached")
        return record

    def _check(self, record: Record) -> pb.CheckResponse:
        found: list[sandbox.Difference] = []
        if record.identity is not None:
            inside = self._pod_links.inspect(
                record.attachment.netns_path, record.link, record.identity
            )
            found += sandbox.differences(sandbox.of(record), inside)
        end = next((each for each in self._links if each.name == record.link), None)
        if end is None:
            found.append(host_check.missing_link(record.link))
        elif not end.up:
            found.append(sandbox.Difference("link", f"interface {end.name} on the host", "down"))
        found += host_check.differences(
            Change(Sysctl(path, "0"), Sysctl(path, "1"))
            for path in (*HOST_FORWARDING.values(), device_forwarding(record.link))
            if sysctl.read(path) == "0"
        )
        return pb.CheckResponse(
            differences=[
                pb.CheckResponse.Difference(kind=d.kind, expected=d.expected, found=d.found)
                for d in found
            ]
        )


@contextlib.contextmanager
def _tracing() -> Iterator[None]:
    try:
        yield
    except (NftablesError, OSError) as error:
        raise NotReady(f"it is down, and this command cannot trace packets: {error}") from error


async def _serve(ipam_socket: Path, own_socket: Path) -> None:
    async with connect(ipam_socket) as channel:
        listed = await IpamStub(channel).List(ipam_pb2.ListRequest(), timeout=_IPAM_S)
    with NetlinkSocket() as netlink, contextlib.closing(PodLinks()) as pod_links:
        # The other calls answer UNIMPLEMENTED.
        router = OfflineRouter(netlink, pod_links, listed.allocations)  # type: ignore[abstract]
        server = Server(own_socket, ready=str, grace_s=0)
        server.add(add_RouterServicer_to_server, router)
        async with server:
            sys.stdout.write("ready\n")
            sys.stdout.flush()
            await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    try:
        asyncio.run(_serve(*map(Path, sys.argv[1:])))
    except grpc.RpcError:
        sys.stdout.write("ipam does not answer either\n")
    except (DomainError, OSError) as failure:
        sys.stdout.write(f"{failure}\n")
