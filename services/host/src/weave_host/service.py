"""weave.host.v1.Host: names, status and reset."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Any

from weave.host.v1 import host_pb2 as pb
from weave.host.v1 import host_pb2_grpc
from weave_host.containers import Containers
from weave_host.core.addresses import NAME_SERVER, bare
from weave_host.core.names import Table, qualified
from weave_host.names.mesh import Mesh
from weave_host.names.own import OwnNames
from weave_model.errors import Conflict, DomainError, Invalid
from weave_runtime.tasks.background import BackgroundWork

# A status does not wait for a router that is down.
_REFRESH_S = 2.0


@dataclass(eq=False)
class HostService(host_pb2_grpc.HostServicer):
    """Implements proto/weave/host/v1/host.proto."""

    containers: Containers
    own: OwnNames
    table: Table
    mesh: Mesh
    problems: Callable[[], Collection[str]]
    resets: Sequence[Callable[[], Awaitable[None]]]
    work: BackgroundWork

    async def GetStatus(self, request: pb.GetStatusRequest, context: Any) -> pb.GetStatusResponse:
        with contextlib.suppress(DomainError, OSError):
            async with asyncio.timeout(_REFRESH_S):
                await self._refresh()
        entries = [
            pb.GetStatusResponse.Entry(
                name=e.name,
                address=e.address,
                container=e.container,
                peer=peer or self.mesh.own_name,
            )
            for e, peer in sorted(self.table.find(request.name and self._read(request.name)[0]))
        ]
        return pb.GetStatusResponse(
            entries=entries, domain=self.table.domain, server=NAME_SERVER, problems=self.problems()
        )

    async def AddName(self, request: pb.AddNameRequest, context: Any) -> pb.AddNameResponse:
        name, addresses = self._read(request.name, *request.addresses)
        if "." in (given := request.name.lower().rstrip(".")) and given != name:
            raise Invalid(f"{given} is outside the domain {self.table.domain}")
        await self._refresh()
        self.own.add(request.container, name, addresses)
        await self._refresh()
        return pb.AddNameResponse()

    async def RemoveName(
        self, request: pb.RemoveNameRequest, context: Any
    ) -> pb.RemoveNameResponse:
        await self._refresh()
        name, addresses = self._read(request.name, *request.addresses)
        matched = {address for _, address in self.own.remove(request.container, name, addresses)}
        await self._refresh()
        return pb.RemoveNameResponse(
            nothing_matched=not matched,
            unmatched_addresses=[each for each in addresses if each not in matched],
        )

    async def Reset(self, request: pb.ResetRequest, context: Any) -> pb.ResetResponse:
        for reset in self.resets:
            await reset()
        self.containers.details.clear()
        await self._refresh()
        return pb.ResetResponse()

    async def _refresh(self) -> None:
        await self.work.complete(self.containers.refresh())

    def _read(self, name: str, *addresses: str) -> tuple[str, list[str]]:
        if not self.table.domain:
            raise Conflict("DNS is off on this host (WEAVE_DNS)")
        try:
            return name and qualified(name, self.table.domain), list(map(bare, addresses))
        except ValueError as error:
            raise Invalid(str(error)) from error
