"""Answers `weave why` from the kernel while the router is down.

The command runs this module as a child process, with its own rights. Each line of the input is
`METHOD REQUEST`, and each line of the output `ok RESPONSE` or `error TEXT`. Messages are those of
router.proto, in hexadecimal. It opens no store and repairs nothing.

Routes, links and settings of the host need no capability. Sandboxes need CAP_SYS_ADMIN, and traces
CAP_NET_ADMIN.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import Iterable
from functools import cached_property

from google.protobuf.message import Message

from weave.ipam.v1 import ipam_pb2
from weave.router.v1 import router_pb2 as pb
from weave_model.attachment import NODE_CONTAINER_ID
from weave_model.errors import Absent, DomainError, NotReady
from weave_netlink.socket import NetlinkSocket
from weave_router import codec
from weave_router.answers import inspection
from weave_router.answers.connection_tracer import ConnectionTracer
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
from weave_runtime.messages import read_address, read_key


class OfflineRouter:
    """The pods to which ipam has given addresses, as the kernel shows them."""

    def __init__(self, netlink: NetlinkSocket, pod_links: PodLinks) -> None:
        self._pod_links = pod_links
        self._links = [links.decode(message) for message in netlink.dump(links.dump())]
        self._paths = found_pods.sandbox_paths(netlink)
        self._attachments = Attachments()
        self._items: list[pb.ListAttachmentsResponse.Item] = []
        self._status = pb.GetStatusResponse(exposed=True)

    async def answer(self, method: str, payload: bytes) -> Message:
        """`Start` comes first, with ipam's list. Raises DomainError, NftablesError, OSError."""
        answer: Message
        match method:
            case "Start":
                self._start(ipam_pb2.ListResponse.FromString(payload).allocations)
                answer = self._status
            case "GetStatus":
                answer = self._status
            case "ListAttachments":
                answer = pb.ListAttachmentsResponse(items=self._items)
            case "Check":
                answer = self._check(self._record(pb.CheckRequest.FromString(payload)))
            case "Inspect":
                answer = self._inspect(pb.InspectRequest.FromString(payload))
            case "TraceConnection":
                request = pb.TraceConnectionRequest.FromString(payload)
                if request.HasField("key") and self._record(request).identity is None:
                    raise NotReady("it is down, and this command may not enter the pod")
                answer = await self._tracer.trace(request)
            case "TraceTunnel":
                answer = await self._tracer.trace_tunnel(pb.TraceTunnelRequest.FromString(payload))
            case _:
                raise NotReady("it is down")
        return answer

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

    def _inspect(self, request: pb.InspectRequest) -> pb.InspectResponse:
        record, destination = (
            self._record(request),
            read_address(request.destination, "destination"),
        )
        if record.identity is not None:
            return inspection.write(views.look(record, destination, is_bound=request.bound))
        answer = inspection.write(views.look_at_host(record, destination))
        answer.ClearField("first")
        return answer


def main() -> None:
    """Answers until the input ends."""
    with NetlinkSocket() as netlink, contextlib.closing(PodLinks()) as pod_links:
        router = OfflineRouter(netlink, pod_links)
        for line in sys.stdin:
            method, _, payload = line.partition(" ")
            try:
                answer = asyncio.run(router.answer(method, bytes.fromhex(payload)))
                words = ["ok", answer.SerializeToString().hex()]
            except (DomainError, NftablesError, OSError) as error:
                words = ["error", *str(error).split()]
            sys.stdout.write(" ".join(words) + "\n")
            sys.stdout.flush()


if __name__ == "__main__":
    main()
