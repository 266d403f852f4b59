"""Finds the addresses of the trusted resolvers."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import msgspec

from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, with_query
from weave_model.prefix import Prefix
from weave_npc.cluster.objects import Metadata, ObjectCodec, hosts

# Changes of policies wait for the first answer.
_PATIENCE_S = 2.0


class _Spec(msgspec.Struct):
    addresses: list[str] | None = msgspec.field(name="clusterIPs", default=None)


class _Service(msgspec.Struct):
    metadata: Metadata
    spec: _Spec = msgspec.field(default_factory=_Spec)


class NameServers:
    """`listed` has addresses, and Services as `namespace/name`."""

    def __init__(self, api: ApiClient, listed: Sequence[str]) -> None:
        self._api = api
        self._found = {each: tuple(hosts([each])) for each in listed}
        self._services = [each for each in listed if "/" in each]
        self.problems: list[str] = []

    @property
    def addresses(self) -> tuple[Prefix, ...]:
        """All that are known."""
        return tuple(dict.fromkeys(each for found in self._found.values() for each in found))

    async def look(self) -> None:
        """Asks for the Services. While the API server is away, they keep their addresses."""
        problems = await asyncio.gather(*map(self._look, self._services))
        self.problems = [each for each in problems if each]

    async def _look(self, service: str) -> str:
        namespace, name = service.split("/")
        folder = f"/api/v1/namespaces/{namespace}/services"
        path = with_query(folder, {"fieldSelector": f"metadata.name={name}"})
        codec = ObjectCodec(_Service, lambda raw: tuple(hosts(raw.spec.addresses or ())))
        try:
            async with asyncio.timeout(_PATIENCE_S):
                found, _ = await self._api.pages(path, codec.page)
        except (TimeoutError, ApiAway, ApiRefused) as error:
            reason = str(error) or "the API server does not answer"
            return "" if self._found[service] else f"cannot read the Service {service}: {reason}"
        self._found[service] = next(iter(found), ())
        if self._found[service]:
            return ""
        return f"there is no Service {service} with a cluster IP; set networkPolicy.nameServers"
