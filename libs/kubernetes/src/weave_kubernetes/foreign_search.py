"""Finds some policies of Calico and Cilium. Each agent asks, so it reads no more than it names."""

from __future__ import annotations

from dataclasses import dataclass, replace
from http import HTTPStatus

from weave_kubernetes.answers import page_of
from weave_kubernetes.api import ApiClient, ApiRefused, Object, with_query
from weave_kubernetes.foreign_policies import CALICO, CILIUM, Resource, counts

REWRITE = "as NetworkPolicy or ClusterNetworkPolicy"
# A message has so many names of each kind.
NAMED = 5
# Room for the policies of Calico's operator, which do not count.
_PAGE_ITEMS = 20
_KINDS = {
    "globalnetworkpolicies": "GlobalNetworkPolicy",
    "networkpolicies": "NetworkPolicy",
    "ciliumclusterwidenetworkpolicies": "CiliumClusterwideNetworkPolicy",
    "ciliumnetworkpolicies": "CiliumNetworkPolicy",
}
_MAY_BE_AGGREGATED = "projectcalico.org"
_API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"


@dataclass(frozen=True, slots=True)
class Found:
    """The first policies of one kind, or the `refusal` of the API server to list them."""

    resource: Resource
    names: tuple[str, ...] = ()
    refusal: str = ""

    @property
    def network(self) -> str:
        """Calico or Cilium."""
        return "Calico" if self.resource in CALICO else "Cilium"

    @property
    def kind(self) -> str:
        """The kind at the API server."""
        return _KINDS[self.resource.plural]

    @property
    def listing(self) -> str:
        """The names, for a message."""
        return ", ".join(self.names[:NAMED]) + (" and more" if len(self.names) > NAMED else "")

    def __str__(self) -> str:
        return f"{self.network}'s {self.kind} {self.listing}".rstrip()


async def find(api: ApiClient) -> list[Found]:
    """One entry for each kind that has policies, or may have. Raises ApiAway and ApiRefused."""
    served, kinds = await _served_versions(api), dict[str, Found]()
    for resource in (*CALICO, *CILIUM):
        if f"{resource.group}/{resource.version}" not in served:
            continue
        found = await _search(api, resource)
        if known := kinds.get(found.kind):
            # While Calico moves its objects from one group to the other, both have them.
            names = tuple(dict.fromkeys(known.names + found.names))
            kinds[found.kind] = replace(known, names=names, refusal=known.refusal or found.refusal)
        elif found.names or found.refusal:
            kinds[found.kind] = found
    return list(kinds.values())


async def _served_versions(api: ApiClient) -> set[str]:
    try:
        groups = (await api.request("GET", "/apis"))["groups"]
    except ApiRefused as error:
        if error.status == HTTPStatus.NOT_FOUND:
            return set()
        raise
    return {each["groupVersion"] for group in groups for each in group["versions"]}


async def _search(api: ApiClient, resource: Resource) -> Found:
    group, version, plural = resource
    path, query = f"/apis/{group}/{version}/{plural}", {"limit": str(_PAGE_ITEMS)}
    names: list[str] = []
    try:
        if group == _MAY_BE_AGGREGATED and await _is_aggregated(api, resource):
            return Found(resource)
        while True:
            page = await api.get(with_query(path, query), lambda text: page_of(text, _name))
            names += filter(None, page.items)
            if len(names) > NAMED or not page.following:
                return Found(resource, tuple(names[: NAMED + 1]))
            query["continue"] = page.following
    except ApiRefused as error:
        if error.status == HTTPStatus.NOT_FOUND:
            return Found(resource)
        return Found(resource, tuple(names), f"cannot list {plural}.{group}: {error}")


async def _is_aggregated(api: ApiClient, resource: Resource) -> bool:
    """Such a server has no objects of its own, and a request to a dead one may hang."""
    found = await api.request("GET", f"{_API_SERVICES}/{resource.version}.{resource.group}")
    return bool(found["spec"].get("service"))


def _name(policy: Object) -> str:
    """Empty for one that does not count."""
    parts = policy["metadata"].get("namespace"), policy["metadata"]["name"]
    return "/".join(filter(None, parts)) if counts(policy) else ""
