"""Finds the addresses of the trusted resolvers."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import msgspec

from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, with_query
from weave_model.prefix import Prefix
from weave_npc.cluster.objects import Metadata, ObjectCodec, hosts
from weave_npc.config import CLUSTER_DNS

# Changes of policies wait for the first answer.
_PATIENCE_S = 2.0
# RKE2 and Kubespray give the Service of the cluster's DNS another name, but keep this label.
_LABEL = "k8s-app", "kube-dns"


class _Spec(msgspec.Struct):
    addresses: list[str] | None = msgspec.field(name="clusterIPs", default=None)


class _Service(msgspec.Struct):
    metadata: Metadata
    spec: _Spec = msgspec.field(default_factory=_Spec)


class NameServers:
    """`listed` has addresses, and Services as `namespace/name`."""

    def __init__(self, api: ApiClient, listed: Sequence[str]) -> None:
        self._api = api
        self._found: dict[str, tuple[Prefix, ...]] = {}
        self.problems: list[str] = []
        self.trust(listed)

    def trust(self, listed: Sequence[str]) -> None:
        """Replaces the list. A new Service has no address before the next `look`."""
        self._found = {each: self._found.get(each) or tuple(hosts([each])) for each in listed}

    @property
    def addresses(self) -> tuple[Prefix, ...]:
        """All that are known."""
        return tuple(dict.fromkeys(each for found in self._found.values() for each in found))

    async def look(self) -> None:
        """Asks for the Services. While the API server is away, they keep their addresses."""
        problems = await asyncio.gather(*(self._look(each) for each in self._found if "/" in each))
        self.problems = [each for each in problems if each]

    async def _look(self, service: str) -> str:
        namespace, name = service.split("/")
        folder = f"/api/v1/namespaces/{namespace}/services"
        page = ObjectCodec(_Service, lambda raw: raw).page
        try:
            async with asyncio.timeout(_PATIENCE_S):
                named = with_query(folder, {"fieldSelector": f"metadata.name={name}"})
                found, _ = await self._api.pages(named, page)
                if not found and service == CLUSTER_DNS:
                    # Only in its namespace, where no tenant can make a Service.
                    labelled = with_query(folder, {"labelSelector": "=".join(_LABEL)})
                    found, _ = await self._api.pages(labelled, page)
                    found = [e for e in found if _LABEL in (e.metadata.labels or {}).items()]
        except (TimeoutError, ApiAway, ApiRefused) as error:
            reason = str(error) or "the API server does not answer"
            is_known = self._found.get(service)
            return "" if is_known else f"cannot read the Service {service}: {reason}"
        if service not in self._found:
            # The list has changed in the meantime.
            return ""
        self._found[service] = tuple(a for each in found for a in hosts(each.spec.addresses or ()))
        if self._found[service]:
            return ""
        return f"there is no Service {service} with a cluster IP; set networkPolicy.nameServers"
