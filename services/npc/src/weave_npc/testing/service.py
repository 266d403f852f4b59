"""The fake of npc admits each pod at once."""

from __future__ import annotations

from typing import Any

from weave.npc.v1 import npc_pb2 as pb
from weave_model.attachment import AttachmentKey
from weave_runtime.rpc.messages import read_key


class FakeNpc:
    """`admitted` has the attachments whose policy is in force."""

    def __init__(self) -> None:
        self.admitted: set[AttachmentKey] = set()

    async def Admit(self, request: pb.AdmitRequest, context: Any) -> pb.AdmitResponse:
        self.admitted.add(read_key(request.key))
        return pb.AdmitResponse()

    async def Retire(self, request: pb.RetireRequest, context: Any) -> pb.RetireResponse:
        self.admitted.discard(read_key(request.key))
        return pb.RetireResponse()

    async def GetStatus(self, request: pb.GetStatusRequest, context: Any) -> pb.GetStatusResponse:
        return pb.GetStatusResponse(ready=True)
