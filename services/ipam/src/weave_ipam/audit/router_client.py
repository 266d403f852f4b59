"""The client of the router: it returns the attachments in the kernel."""

from __future__ import annotations

from dataclasses import dataclass

import grpc

from weave.router.v1 import router_pb2, router_pb2_grpc
from weave_model.attachment import AttachmentKey, Workload
from weave_model.prefix import Prefix
from weave_runtime.rpc.messages import answer_of, read_all, read_host, read_key, read_workload
from weave_runtime.rpc.status import domain_errors

# The router reads the kernel first. With 10,000 routes this takes 0.7 s.
CALL_TIMEOUT_S = 10.0


@dataclass(frozen=True, slots=True)
class Attachment:
    """An attachment in the kernel. `addresses` are host prefixes."""

    key: AttachmentKey
    addresses: tuple[Prefix, ...]
    workload: Workload
    sandbox_exists: bool
    # That of the allocation when the attachment was made. 0: unknown.
    generation: int = 0


class RouterClient:
    """The service Router, in the form that ipam needs."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._router = router_pb2_grpc.RouterStub(channel)

    async def attachments(self) -> list[Attachment]:
        """Returns all attachments of this node. Raises DomainError, and NotReady if the router does
        not answer.
        """
        with domain_errors():
            answer = await self._router.ListAttachments(
                router_pb2.ListAttachmentsRequest(), timeout=CALL_TIMEOUT_S
            )
        with answer_of("the router"):
            return [_attachment(item) for item in answer.items]


def _attachment(item: router_pb2.ListAttachmentsResponse.Item) -> Attachment:
    message = item.attachment
    return Attachment(
        read_key(message.key),
        read_all(read_host, message.addresses, "addresses"),
        read_workload(message.workload),
        item.sandbox_exists,
        message.generation,
    )
