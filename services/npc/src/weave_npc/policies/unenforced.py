"""Finds the objects of the group policy.networking.k8s.io that npc does not enforce.

The kinds and versions of this API change. The discovery of the API server names them.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from http import HTTPStatus

from weave_kubernetes.api import ApiClient, ApiRefused
from weave_npc.cluster.objects import PolicyObject, any_objects
from weave_npc.policies.policies import Policies, Problem
from weave_policy.cluster_policy import API_VERSION, API_VERSIONS, KIND
from weave_policy.policy import PolicyRef
from weave_runtime.tasks.retried import Retried

GROUP = "/apis/policy.networking.k8s.io"
# A cluster without the group costs one request in this time.
LOOK_S = 30.0


async def report_unenforced(api: ApiClient, policies: Policies) -> None:
    """Looks until it is cancelled. After a failure the last answer stays."""
    check = Retried("look for policies that are not enforced")
    while True:
        with check.attempt():
            policies.put_unenforced([each async for each in _problems(api)])
        await asyncio.sleep(LOOK_S)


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
