"""Finds the policies that npc does not enforce: those of Calico and Cilium, and some of the group
policy.networking.k8s.io.

The kinds and versions of that group change. The discovery of the API server names them.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from http import HTTPStatus

from weave_kubernetes import foreign_search
from weave_kubernetes.api import ApiClient, ApiRefused, Object, with_query
from weave_kubernetes.survey import condition, pods_on
from weave_npc.cluster.objects import PolicyObject, any_objects
from weave_npc.core.cluster.world import World
from weave_npc.policies.policies import Policies, Problem
from weave_policy.cluster_policy import API_VERSION, API_VERSIONS, KIND
from weave_policy.policy import PolicyRef
from weave_runtime.tasks.retried import Retried

GROUP = "/apis/policy.networking.k8s.io"
# A cluster without such groups costs two requests in this time.
LOOK_S = 30.0
# All nodes together look at most ten times a second.
_LOOK_PER_NODE_S = 0.1
# How the texts about the kinds of other networks begin.
FOREIGN, UNLISTED = "weave-net does not enforce ", "npc cannot see whether there are any"


async def report_unenforced(api: ApiClient, policies: Policies, node: str, world: World) -> None:
    """Looks until it is cancelled. After a failure the last answer stays."""
    check = Retried("look for policies that are not enforced")
    while True:
        with check.attempt():
            found = [each async for each in _problems(api)]
            policies.put_unenforced(found + await _foreign(api, node))
        await asyncio.sleep(max(LOOK_S, _LOOK_PER_NODE_S * len(world.nodes)))


async def _foreign(api: ApiClient, node: str) -> list[Problem]:
    """One problem for each kind, because a cluster may have thousands of such objects."""
    kinds = await foreign_search.find(api)
    if any(each.network == "Cilium" for each in kinds) and await _has_cilium(api, node):
        kinds = [each for each in kinds if each.network != "Cilium"]
    return list(map(_of_kind, kinds))


def _of_kind(found: foreign_search.Found) -> Problem:
    texts = [FOREIGN + found.listing] if found.names else []
    if found.refusal:
        texts.append(found.refusal if found.names else f"{UNLISTED}: {found.refusal}")
    # No object has such a name. Calico's NetworkPolicy must not hide that of Kubernetes.
    about = PolicyObject(PolicyRef(found.kind, "", f"({found.network})"))
    return Problem(about, tuple(texts), f"{found.resource.group}/{found.resource.version}")


async def _has_cilium(api: ApiClient, node: str) -> bool:
    """A ready Cilium on a node of ours is taken to be chained onto our pods, and to enforce its
    policies. One that is not chained puts its conflist before ours, which cni-shim reports."""

    def is_ready(pod: Object) -> bool:
        is_agent = (pod["metadata"].get("labels") or {}).get("k8s-app") == "cilium"
        is_agent = is_agent and bool(pod["spec"].get("hostNetwork"))
        return is_agent and condition(pod, "Ready").get("status") == "True"

    path = with_query(pods_on(node), {"labelSelector": "k8s-app=cilium"})
    return any((await api.list_as(path, is_ready, may_be_stale=True))[0])


async def _problems(api: ApiClient) -> AsyncIterator[Problem]:
    for kind, (version, resource) in (await _other_kinds(api)).items():
        text = f"{kind} of {version} is not enforced; write it as a {KIND} of {API_VERSION}"
        try:
            found, _ = await api.pages(f"/apis/{version}/{resource}", any_objects().page)
        except ApiRefused as error:
            unknown = f"npc cannot list {resource} to see whether there are any: {error}"
            yield Problem(PolicyObject(PolicyRef(kind, "", "(all)")), (text, unknown), version)
            continue
        for each in found:
            about = PolicyObject(PolicyRef(kind, each.namespace, each.name), each.uid)
            yield Problem(about, (text,), version)


async def _other_kinds(api: ApiClient) -> dict[str, tuple[str, str]]:
    """A version and the resource of each kind. All versions of a kind show the same objects."""
    try:
        group = await api.request("GET", GROUP)
    except ApiRefused as error:
        if error.status == HTTPStatus.NOT_FOUND:
            return {}
        raise
    served: dict[tuple[str, str], str] = {}
    for version in (each["groupVersion"] for each in group["versions"]):
        for resource in (await api.request("GET", f"/apis/{version}"))["resources"]:
            # The others are subresources, such as the status.
            if "/" not in resource["name"]:
                served[resource["kind"], version] = resource["name"]
    return {
        kind: (version, name)
        for (kind, version), name in served.items()
        if kind != KIND or not any((KIND, each) in served for each in API_VERSIONS)
    }
