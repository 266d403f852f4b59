"""Addresses and interfaces, from ipam and the router."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import Any, TypeAlias

import grpc

from weave.ipam.v1 import ipam_pb2, ipam_pb2_grpc
from weave.router.v1 import router_pb2, router_pb2_grpc
from weave.types.v1.types_pb2 import AttachmentKey, Workload
from weave_host.core import subnets as rules
from weave_host.core.addresses import single
from weave_host.readiness import Readiness
from weave_model.attachment import DOCKER, PODMAN
from weave_model.errors import DomainError, Invalid, NotReady, TimedOut
from weave_model.prefix import Prefix
from weave_model.subnets import origin_of, subnets_of
from weave_runtime.rpc.status import domain_errors

# The names that users see in Docker and podman. They are those of Weave Net.
NAME, DRIVER = "weave", "weavemesh"
# A service may just be starting.
_TIMEOUT_S = 25.0
_FIRST_TRY_S = 2.0
_STATUS_S = 5.0
# Longer than the quarantine of an address on another host.
_CLAIM_S = 70.0

Item: TypeAlias = router_pb2.ListAttachmentsResponse.Item


def text_of(key: AttachmentKey) -> str:
    """The form of a key in dictionaries and in the stored state."""
    return f"{key.network}/{key.container_id}/{key.interface}"


def engine_of(key: AttachmentKey) -> str:
    """DOCKER or PODMAN, also in an isolated subnet. Empty for any other attachment."""
    network = origin_of(key).network
    return network if network in (DOCKER, PODMAN) else ""


class Network:
    """All methods raise DomainError."""

    def __init__(self, ipam: grpc.aio.Channel, router: grpc.aio.Channel) -> None:
        self._stubs: dict[str, Any] = {
            "ipam": ipam_pb2_grpc.IpamStub(ipam),
            "router": router_pb2_grpc.RouterStub(router),
        }
        self.readiness = Readiness(self._why_no_attach)

    async def families(self) -> list[ipam_pb2.GetStatusResponse.Family]:
        """The range and the default subnet of each family."""
        status = await self._call("ipam", "GetStatus", ipam_pb2.GetStatusRequest())
        if not status.families:
            raise NotReady(self.readiness.passing(f"ipam: {status.reason}"))
        return list(status.families)

    async def defaults(self) -> dict[Prefix, Prefix]:
        """The default subnet of each range."""
        families = await self.families()
        return {Prefix.parse(f.universe): Prefix.parse(f.default_subnet) for f in families}

    async def check_isolated(self, subnets: Sequence[Prefix]) -> None:
        """Refuses subnets that this host cannot isolate."""
        defaults = await self.defaults()
        listed = await self._call("ipam", "List", ipam_pb2.ListRequest())
        used = {each for found in listed.allocations for each in subnets_of(found.key.network)}
        for subnet in subnets:
            rules.check_isolated(subnet, defaults)
            rules.check_apart(subnet, used)

    async def subnets(self, key: AttachmentKey, addresses: Sequence[str]) -> list[Prefix]:
        """The subnet of each address: the key's, the default one, or else the range."""
        defaults = await self.defaults()
        known = *subnets_of(key.network), *defaults.values(), *defaults
        hosts = [Prefix.parse(single(each)) for each in addresses]
        return [next((each for each in known if each.contains(host)), host) for host in hosts]

    async def allocate(
        self, key: AttachmentKey, wanted: Sequence[str], version: int = 0
    ) -> router_pb2.Attachment:
        """Allocates one address in each isolated subnet of the key, and among them those that are
        `wanted`. Without such subnets: one of each family, or only of this `version`."""
        await self.readiness.wait()
        if subnets := list(subnets_of(key.network)):
            await self.check_isolated(subnets)
        elif version:
            defaults = await self.defaults()
            subnets = list(defaults if wanted else defaults.values())
            if not (subnets := [each for each in subnets if each.family == version]):
                raise Invalid(f"no IPv{version} range is configured: create the network again")
        requested = list(map(single, wanted))
        for address, subnet in zip(requested, await self.subnets(key, wanted), strict=True):
            rules.check_usable(Prefix.parse(address), subnet)
        request = ipam_pb2.AllocateRequest(
            key=key,
            # ipam skips the quarantine if the same workload requests an address again.
            workload=Workload(name=engine_of(key)),
            requested=requested,
            subnets=map(str, subnets),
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
        workload = Workload(name=engine_of(key))
        claim = ipam_pb2.ClaimRequest(key=key, workload=workload, addresses=addresses)
        got = await self._call("ipam", "Claim", claim)
        return router_pb2.Attachment(key=key, addresses=addresses, generation=got.generation)

    async def allocations(self) -> list[ipam_pb2.Allocation]:
        """Those of Docker and podman, newest first."""
        listed = await self._call("ipam", "List", ipam_pb2.ListRequest())
        ours = [each for each in listed.allocations if engine_of(each.key)]
        return sorted(ours, key=lambda each: -each.generation)

    async def attachments(self) -> dict[str, Item]:
        """The living attachments of all networks."""
        listed = await self._call("router", "ListAttachments", router_pb2.ListAttachmentsRequest())
        return {text_of(item.attachment.key): item for item in listed.items if item.sandbox_exists}

    async def attach(
        self, attachment: router_pb2.Attachment, subnets: Sequence[Prefix] = ()
    ) -> str:
        """Creates an interface with an open port. Returns its MAC address."""
        await self.readiness.wait()
        request = router_pb2.PrepareRequest(
            attachment=attachment, activate=True, subnets=map(str, subnets)
        )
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
        except NotReady, TimedOut:
            claim = ipam_pb2.ClaimRequest(
                key=request.key, workload=request.workload, addresses=request.requested
            )
            await self._call("ipam", "Claim", claim, _CLAIM_S)

    async def _call(
        self, service: str, method: str, request: object, timeout_s: float = _TIMEOUT_S
    ) -> Any:
        call = getattr(self._stubs[service], method)
        # dockerd also removes the endpoints of the last boot before it starts any container.
        waits = not self.readiness.is_overdue
        timeout_s = timeout_s if waits else _FIRST_TRY_S
        try:
            with domain_errors():
                return await call(request, timeout=timeout_s, wait_for_ready=waits)
        except (NotReady, TimedOut) as error:
            raise type(error)(self.readiness.passing(_of(service, error))) from error

    async def _why_no_attach(self) -> str:
        service = "router"
        try:
            with domain_errors():
                router = await self._stubs[service].GetStatus(
                    router_pb2.GetStatusRequest(brief=True), timeout=_STATUS_S
                )
                service = "ipam"
                ipam = await self._stubs[service].GetStatus(
                    ipam_pb2.GetStatusRequest(brief=True), timeout=_STATUS_S
                )
        except DomainError as error:
            return _of(service, error)
        if router.attach_reason:
            return _of("router", router.attach_reason)
        # A full default subnet leaves other subnets, and has an error of its own.
        return "" if ipam.reason in ("", ipam.exhausted) else _of("ipam", ipam.reason)


def _of(service: str, reason: object) -> str:
    return f"{service}: {str(reason).removeprefix(f'{service}: ')}"
