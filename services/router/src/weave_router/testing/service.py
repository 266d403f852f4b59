"""The fake of the router keeps attachments in memory, for tests of the services that call it."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from weave.router.v1 import router_pb2 as pb
from weave.router.v1.router_pb2_grpc import RouterServicer, add_RouterServicer_to_server
from weave.types.v1 import types_pb2
from weave_model.attachment import AttachmentKey
from weave_model.errors import Aborted, Absent, Conflict
from weave_runtime.rpc.messages import read_key
from weave_runtime.rpc.server import Server

GATEWAY = "169.254.1.1"


@dataclass
class FakePort:
    """One interface in a sandbox."""

    attachment: pb.Attachment
    is_open: bool = False
    sandbox_exists: bool = True
    differences: list[pb.CheckResponse.Difference] = field(default_factory=list)


class FakeRouter(RouterServicer):
    """A test may change `ports` and `not_ready` at any time."""

    def __init__(self) -> None:
        self.ports: dict[AttachmentKey, FakePort] = {}
        self.not_ready = ""

    def server(self, socket_path: Path) -> Server:
        """Returns a server for `async with`."""
        server = Server(socket_path, ready=str, grace_s=0)
        server.add(add_RouterServicer_to_server, self)
        return server

    async def Prepare(self, request: pb.PrepareRequest, context: Any) -> pb.PrepareResponse:
        wanted, key = request.attachment, read_key(request.attachment.key)
        port = self.ports.setdefault(key, FakePort(wanted))
        if port.attachment.addresses != wanted.addresses:
            raise Conflict(f"{key} is attached with other addresses")
        port.is_open |= request.activate
        return pb.PrepareResponse(
            host_interface=f"vethwepl{key.container_id[:7]}",
            host_mac="0a:00:a9:fe:01:01",
            mac=wanted.mac or "0a:58:0a:20:00:01",
            mtu=wanted.mtu or 1450,
            routes=wanted.routes or [types_pb2.Route(destination="0.0.0.0/0", gateway=GATEWAY)],
            gateways=[GATEWAY] * len(wanted.addresses),
            activated=request.activate,
        )

    async def Activate(self, request: pb.ActivateRequest, context: Any) -> pb.ActivateResponse:
        key = read_key(request.key)
        if key not in self.ports:
            raise Absent(f"{key} is not prepared")
        if self.ports[key].attachment.generation != request.generation:
            raise Aborted(f"{key} was prepared again")
        self.ports[key].is_open = True
        return pb.ActivateResponse()

    async def Detach(self, request: pb.DetachRequest, context: Any) -> pb.DetachResponse:
        return pb.DetachResponse(detached=self.ports.pop(read_key(request.key), None) is not None)

    async def Check(self, request: pb.CheckRequest, context: Any) -> pb.CheckResponse:
        key = read_key(request.key)
        if key not in self.ports:
            raise Absent(f"{key} is not attached")
        return pb.CheckResponse(differences=self.ports[key].differences)

    async def ListAttachments(
        self, request: pb.ListAttachmentsRequest, context: Any
    ) -> pb.ListAttachmentsResponse:
        items = [
            pb.ListAttachmentsResponse.Item(
                attachment=port.attachment,
                state=pb.ATTACHMENT_STATE_ACTIVE if port.is_open else pb.ATTACHMENT_STATE_PREPARED,
                sandbox_exists=port.sandbox_exists,
            )
            for key, port in self.ports.items()
            if request.network in ("", key.network)
            and request.netns_path in ("", port.attachment.netns_path)
        ]
        return pb.ListAttachmentsResponse(items=items)

    async def GetStatus(self, request: pb.GetStatusRequest, context: Any) -> pb.GetStatusResponse:
        return pb.GetStatusResponse(
            ready=not self.not_ready, reason=self.not_ready, attachments=len(self.ports)
        )
