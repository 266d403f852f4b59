"""Knows the addresses of this node that belong to no pod, such as those of `weave attach`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from weave.ipam.v1 import ipam_pb2
from weave_model.attachment import NODE_CONTAINER_ID, AttachmentKey
from weave_model.errors import DomainError, NotReady
from weave_model.prefix import Prefix
from weave_runtime.rpc.messages import read_key
from weave_runtime.rpc.status import domain_errors
from weave_runtime.tasks.retried import Retried

if TYPE_CHECKING:
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub

_TIMEOUT_S = 5.0
_RETRY_S = 0.5


class NonPods:
    """Follows admissions. npc does not store these, so ipam names the earlier ones."""

    def __init__(self) -> None:
        self._attached: dict[AttachmentKey, tuple[Prefix, ...]] = {}

    async def load(self, ipam: IpamAsyncStub) -> None:
        """Returns when ipam has answered."""
        for each in (await _listed(ipam)).allocations:
            is_pod = each.workload.namespace and each.workload.name
            if not is_pod and each.key.container_id != NODE_CONTAINER_ID:
                addresses = (Prefix.parse(text.partition("/")[0]) for text in each.addresses)
                self._attached[read_key(each.key)] = tuple(addresses)

    def admit(self, key: AttachmentKey, addresses: tuple[Prefix, ...], *, is_pod: bool) -> None:
        """Takes a new interface. Those that had its addresses are gone."""
        for other, had in list(self._attached.items()):
            if not set(had).isdisjoint(addresses):
                del self._attached[other]
        if not is_pod:
            self._attached[key] = addresses

    def retire(self, key: AttachmentKey) -> None:
        """Forgets an interface."""
        self._attached.pop(key, None)

    def addresses(self) -> tuple[Prefix, ...]:
        """All of them, sorted."""
        return tuple(sorted(each for listed in self._attached.values() for each in listed))


async def _listed(ipam: IpamAsyncStub) -> ipam_pb2.ListResponse:
    with Retried("list the addresses of this node") as listing:
        while True:
            try:
                with domain_errors():
                    return await ipam.List(ipam_pb2.ListRequest(), timeout=_TIMEOUT_S)
            except DomainError as error:
                if not isinstance(error, NotReady):
                    listing.failed(error)
                await asyncio.sleep(_RETRY_S)
