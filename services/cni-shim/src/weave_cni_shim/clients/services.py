"""Clients of the other services. They implement weave_cni_shim.clients.backends."""

from __future__ import annotations

from collections.abc import Awaitable, Iterable, Sequence
from typing import TypeVar

import grpc

from weave.ipam.v1 import ipam_pb2, ipam_pb2_grpc
from weave.npc.v1 import npc_pb2, npc_pb2_grpc
from weave.router.v1 import router_pb2, router_pb2_grpc
from weave_cni_shim.clients import codec
from weave_cni_shim.core.address import InterfaceAddress
from weave_cni_shim.core.port import Allocated, LiveAttachment, Port, PreparedPort
from weave_model.attachment import AttachmentKey, Workload
from weave_model.errors import NotReady
from weave_model.prefix import Prefix
from weave_runtime.rpc.messages import (
    answer_of,
    read_address,
    read_all,
    read_host,
    read_key,
    read_mac,
    read_route,
    write_key,
    write_workload,
)
from weave_runtime.rpc.status import error_of, is_away

T = TypeVar("T")

# Local calls with little work. A service that takes longer counts as absent.
CALL_S = 10.0
# Before it opens a port, the router may wait 40 seconds for an egress gateway that restarts.
OPEN_S = 45.0
# A part of STATUS, which a kubelet calls every 5 s.
STATUS_S = 1.0


async def _answer(service: str, call: Awaitable[T]) -> T:
    """Waits for an RPC. Turns its failure into the domain error that it stands for."""
    try:
        return await call
    except grpc.aio.AioRpcError as error:
        if is_away(error):
            raise NotReady(f"{service} does not answer") from error
        raise error_of(error) from error


def _addresses(texts: Iterable[str]) -> tuple[InterfaceAddress, ...]:
    """The addresses in an answer of ipam."""
    with answer_of("ipam"):
        return read_all(codec.read_interface_address, texts, "addresses")


class IpamClient:
    """Ipam over its socket."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._stub = ipam_pb2_grpc.IpamStub(channel)
        self.shortage = ""

    async def allocate(
        self,
        key: AttachmentKey,
        workload: Workload,
        subnets: Sequence[Prefix],
        requested: Sequence[Prefix],
        timeout_s: float,
    ) -> Allocated:
        request = ipam_pb2.AllocateRequest(
            key=write_key(key),
            workload=write_workload(workload),
            subnets=map(str, subnets),
            requested=map(str, requested),
            # No pod survives one.
            until_boot=True,
        )
        answer = await _answer("ipam", self._stub.Allocate(request, timeout=timeout_s))
        return Allocated(_addresses(answer.addresses), answer.generation, answer.existed)

    async def claim(
        self,
        key: AttachmentKey,
        workload: Workload,
        addresses: Sequence[Prefix],
        timeout_s: float,
    ) -> int:
        request = ipam_pb2.ClaimRequest(
            key=write_key(key),
            workload=write_workload(workload),
            addresses=map(str, addresses),
        )
        return (await _answer("ipam", self._stub.Claim(request, timeout=timeout_s))).generation

    async def lookup(self, key: AttachmentKey) -> Allocated:
        request = ipam_pb2.LookupRequest(key=write_key(key))
        answer = await _answer("ipam", self._stub.Lookup(request, timeout=CALL_S))
        return Allocated(_addresses(answer.addresses), answer.generation)

    async def release(self, key: AttachmentKey, generation: int = 0) -> tuple[Prefix, ...]:
        request = ipam_pb2.ReleaseRequest(key=write_key(key), generation=generation)
        answer = await _answer("ipam", self._stub.Release(request, timeout=CALL_S))
        with answer_of("ipam"):
            return read_all(read_host, answer.released, "released")

    async def keys(self, network: str) -> list[AttachmentKey]:
        request = ipam_pb2.ListRequest(network=network)
        answer = await _answer("ipam", self._stub.List(request, timeout=CALL_S))
        with answer_of("ipam"):
            return [read_key(item.key) for item in answer.allocations]

    async def why_not_ready(self) -> str:
        answer = await _answer(
            "ipam", self._stub.GetStatus(ipam_pb2.GetStatusRequest(brief=True), timeout=STATUS_S)
        )
        self.shortage = answer.exhausted
        is_only_full = answer.exhausted and answer.reason == answer.exhausted
        return "" if answer.ready or is_only_full else f"ipam: {answer.reason or 'not ready'}"


class RouterClient:
    """Router over its socket."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._stub = router_pb2_grpc.RouterStub(channel)
        self.is_impaired = False

    async def prepare(self, port: Port, *, opens: bool = False) -> PreparedPort:
        request = router_pb2.PrepareRequest(
            attachment=codec.port_to_proto(port), activate=opens, subnets=map(str, port.subnets)
        )
        answer = await _answer("router", self._stub.Prepare(request, timeout=OPEN_S))
        with answer_of("router"):
            return PreparedPort(
                host_interface=answer.host_interface,
                host_mac=read_mac(answer.host_mac, "host_mac"),
                mac=read_mac(answer.mac, "mac"),
                mtu=answer.mtu,
                routes=tuple(map(read_route, answer.routes)),
                gateways=read_all(read_address, answer.gateways, "gateways"),
                is_open=answer.activated,
            )

    async def activate(self, key: AttachmentKey, generation: int) -> None:
        request = router_pb2.ActivateRequest(key=write_key(key), generation=generation)
        await _answer("router", self._stub.Activate(request, timeout=OPEN_S))

    async def detach(self, key: AttachmentKey, netns: str) -> None:
        request = router_pb2.DetachRequest(key=write_key(key), netns_path=netns)
        await _answer("router", self._stub.Detach(request, timeout=CALL_S))

    async def check(self, key: AttachmentKey, netns: str) -> list[str]:
        request = router_pb2.CheckRequest(key=write_key(key), netns_path=netns)
        answer = await _answer("router", self._stub.Check(request, timeout=CALL_S))
        return [
            f"{item.kind}: expected {item.expected}, found {item.found or 'none'}"
            for item in answer.differences
        ]

    async def attachments(self, network: str, netns: str = "") -> list[LiveAttachment]:
        request = router_pb2.ListAttachmentsRequest(network=network, netns_path=netns)
        answer = await _answer("router", self._stub.ListAttachments(request, timeout=CALL_S))
        with answer_of("router"):
            return [
                LiveAttachment(
                    read_key(item.attachment.key),
                    sandbox_exists=item.sandbox_exists,
                    is_open=item.state == router_pb2.ATTACHMENT_STATE_ACTIVE,
                )
                for item in answer.items
            ]

    async def why_not_ready(self) -> str:
        self.is_impaired = False
        answer = await _answer(
            "router",
            self._stub.GetStatus(router_pb2.GetStatusRequest(brief=True), timeout=STATUS_S),
        )
        is_whole = answer.ready and not answer.blocked_by
        self.is_impaired = bool(answer.attachments) and not is_whole
        return "" if answer.ready else f"router: {answer.reason or 'not ready'}"


class NpcClient:
    """Npc over its socket."""

    must_admit = True

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._stub = npc_pb2_grpc.NpcStub(channel)

    async def admit(self, port: Port) -> None:
        request = npc_pb2.AdmitRequest(
            key=write_key(port.key),
            workload=write_workload(port.workload),
            addresses=map(str, port.addresses),
        )
        await _answer("npc", self._stub.Admit(request, timeout=CALL_S))

    async def retire(self, key: AttachmentKey) -> None:
        request = npc_pb2.RetireRequest(key=write_key(key))
        await _answer("npc", self._stub.Retire(request, timeout=CALL_S))

    async def why_not_ready(self) -> str:
        answer = await _answer(
            "npc", self._stub.GetStatus(npc_pb2.GetStatusRequest(), timeout=STATUS_S)
        )
        return "" if answer.ready else f"npc: {answer.reason or 'not ready'}"
