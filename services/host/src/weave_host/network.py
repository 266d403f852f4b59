"""Addresses and interfaces, from ipam and the router."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import Any, TypeAlias

import grpc

from weave.ipam.v1 import ipam_pb2, ipam_pb2_grpc
from weave.router.v1 import router_pb2, router_pb2_grpc
from weave.types.v1.types_pb2 import AttachmentKey, Workload
from weave_host.core.addresses import single
from weave_model.attachment import DOCKER, PODMAN
from weave_model.errors import DomainError, NotReady, TimedOut
from weave_runtime.status import domain_errors

# The names that users see in Docker and podman. They are those of Weave Net.
NAME, DRIVER = "weave", "weavemesh"
# A service may just be starting.
_TIMEOUT_S = 25.0
_FIRST_TRY_S = 2.0
# Longer than the quarantine of an address on another host.
_CLAIM_S = 70.0

Item: TypeAlias = router_pb2.ListAttachmentsResponse.Item


def text_of(key: AttachmentKey) -> str:
    """The form of a key in dictionaries and in the stored state."""
    return f"{key.network}/{key.container_id}/{key.interface}"


class Network:
    """All methods raise DomainError."""

    def __init__(self, ipam: grpc.aio.Channel, router: grpc.aio.Channel) -> None:
        self._stubs = {
            "ipam": ipam_pb2_grpc.IpamStub(ipam),
            "router": router_pb2_grpc.RouterStub(router),
        }

    async def families(self) -> list[ipam_pb2.GetStatusResponse.Family]:
        """The range and the default subnet of each family."""
        status = await self._call("ipam", "GetStatus", ipam_pb2.GetStatusRequest())
        if not status.families:
            raise NotReady(f"ipam: {status.reason}")
        return list(status.families)

    async def allocate(
        self, key: AttachmentKey, wanted: Sequence[str], subnets: Sequence[str] = ()
    ) -> router_pb2.Attachment:
        """Allocates one address in each of the `subnets`, and among them those that are `wanted`.
        Without subnets it allocates one of each family."""
        # ipam skips the quarantine if the same workload requests an address again.
        workload, requested = Workload(name=key.network), list(map(single, wanted))
        request = ipam_pb2.AllocateRequest(
            key=key,
            workload=workload,
            requested=requested,
            subnets=subnets,
            only_named=bool(subnets),
        )
        try:
            if requested:
                await self._obtain(request)
            got = await self._call("ipam", "Allocate", request)
        except DomainError:
            with contextlib.suppress(DomainError):
                await self._call("ipam", "Release", ipam_pb2.ReleaseRequest(key=key), _FIRST_TRY_S)
            raise
        addresses = map(single, got.addresses)
        return router_pb2.Attachment(key=key, addresses=addresses, generation=got.generation)

    async def merge(
        self, parts: Sequence[AttachmentKey], key: AttachmentKey, addresses: Sequence[str]
    ) -> router_pb2.Attachment:
        """Moves the addresses of some allocations to one. Their quarantine keeps them meanwhile."""
        for each in parts:
            await self._call("ipam", "Release", ipam_pb2.ReleaseRequest(key=each))
        workload = Workload(name=key.network)
        claim = ipam_pb2.ClaimRequest(key=key, workload=workload, addresses=addresses)
        got = await self._call("ipam", "Claim", claim)
        return router_pb2.Attachment(key=key, addresses=addresses, generation=got.generation)

    async def allocations(self) -> list[ipam_pb2.Allocation]:
        """Those of Docker and podman, newest first."""
        listed = await self._call("ipam", "List", ipam_pb2.ListRequest())
        ours = [each for each in listed.allocations if each.key.network in (DOCKER, PODMAN)]
        return sorted(ours, key=lambda each: -each.generation)

    async def attachments(self) -> dict[str, Item]:
        """The living attachments of all networks."""
        listed = await self._call("router", "ListAttachments", router_pb2.ListAttachmentsRequest())
        return {text_of(item.attachment.key): item for item in listed.items if item.sandbox_exists}

    async def attach(self, attachment: router_pb2.Attachment) -> str:
        """Creates an interface with an open port. Returns its MAC address."""
        request = router_pb2.PrepareRequest(attachment=attachment, activate=True)
        return str((await self._call("router", "Prepare", request)).mac)

    async def relocate(self, key: AttachmentKey, netns_path: str, workload: Workload) -> None:
        """Tells the router where an interface is now."""
        request = router_pb2.RelocateRequest(key=key, netns_path=netns_path, workload=workload)
        await self._call("router", "Relocate", request)

    async def detach(self, key: AttachmentKey) -> None:
        """Removes an interface. Idempotent."""
        await self._call("router", "Detach", router_pb2.DetachRequest(key=key))

    async def remove(self, key: AttachmentKey) -> None:
        """Removes an interface, and only then releases its addresses. Idempotent."""
        await self.detach(key)
        await self._call("ipam", "Release", ipam_pb2.ReleaseRequest(key=key))

    async def _obtain(self, request: ipam_pb2.AllocateRequest) -> None:
        """A restarted ipam has forgotten who had a quarantined address. Claim does not ask that,
        but only Allocate refuses reserved addresses."""
        await self.families()
        try:
            await self._call("ipam", "Allocate", request, _FIRST_TRY_S)
        except (NotReady, TimedOut):
            claim = ipam_pb2.ClaimRequest(
                key=request.key, workload=request.workload, addresses=request.requested
            )
            await self._call("ipam", "Claim", claim, _CLAIM_S)

    async def _call(
        self, service: str, method: str, request: object, timeout_s: float = _TIMEOUT_S
    ) -> Any:
        call = getattr(self._stubs[service], method)
        try:
            with domain_errors():
                return await call(request, timeout=timeout_s, wait_for_ready=True)
        except TimedOut as error:
            raise TimedOut(f"{service}: {error}; see `weave status`") from error
