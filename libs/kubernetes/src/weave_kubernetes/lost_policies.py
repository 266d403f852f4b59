"""Notices that the CRD of ClusterNetworkPolicy was deleted together with its policies.

Calico's manifest contains that CRD. The API server marks a CRD as deleted, deletes its objects, and
then removes it. So the state of the CRD after the last policy has gone tells who deleted that.

An annotation of the own Node keeps the loss over restarts and reboots. It also passes the loss from
the waiting agent to npc, and a user who meant it can remove it.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from http import HTTPStatus

from weave_kubernetes.annotations import LOST_POLICIES
from weave_kubernetes.api import ApiClient, ApiRefused, Object, with_query
from weave_kubernetes.node_events import EventWriter, Notice
from weave_model.problem import Problem, Severity

KIND = "policies-lost"
_GROUP, _RESOURCE = "policy.networking.k8s.io", "clusternetworkpolicies"
# RBAC allows only this name.
DEFINITION = with_query(
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
    {"fieldSelector": f"metadata.name={_RESOURCE}.{_GROUP}"},
)
# A message has so many names.
_NAMED = 5
_REMEDY = (
    "Apply that CRD and the policies again. If you meant to delete them, run "
    f"`kubectl annotate nodes --all {LOST_POLICIES}-`"
)


class LostPolicies:
    """Reports for one node, in the name of `service`."""

    def __init__(self, api: ApiClient, node: str, service: str) -> None:
        self._api = api
        self._path = f"/api/v1/nodes/{node}"
        self._service = service
        self._node_uid = ""
        self._events = EventWriter(api, node, lambda: self._node_uid)
        # The policies of the last look, and the UID of their CRD.
        self._had: Mapping[str, str] = {}
        self._definition_uid = ""
        # Some names of lost policies.
        self._lost = ""
        # Whether the annotation has them. None: it was not read yet.
        self._is_noted: bool | None = None

    @property
    def problems(self) -> list[Problem]:
        """The loss, until the CRD is back or the annotation is removed."""
        return [self._problem(self._lost)] if self._lost else []

    async def look(self, policies: Mapping[str, str]) -> None:
        """Takes the UIDs of some present policies by name, and none only if there are none.

        Call it after changes, and now and then while there is a problem. Without the right to read
        the CRD it finds nothing. Raises ApiAway, and can then be repeated.
        """
        with suppress(ApiRefused):
            await self._compare(policies)
            if self._is_noted is None or self._lost:
                await self._follow_annotation()

    async def _compare(self, policies: Mapping[str, str]) -> None:
        # Only an object that has stayed proves that the CRD is still the same.
        if policies.items().isdisjoint(self._had.items()) and (policies or self._had):
            uid = await self._living_definition()
            if policies and uid:
                self._definition_uid = uid
            elif not policies and (not uid or uid != self._definition_uid):
                await self._take_loss(is_back=bool(uid))
        self._had = policies

    async def _take_loss(self, *, is_back: bool) -> None:
        names = ", ".join(sorted(self._had)[:_NAMED])
        await self._read_annotation()
        if not is_back:
            self._lost, self._is_noted = names, False
        problem, key = self._problem(names), f"{KIND}-{self._definition_uid or 'crd'}"
        text = f"{problem.cause}. {'Apply the policies again' if is_back else problem.remedy}"
        await self._events.tell(Notice("WeavePoliciesLost", text, is_warning=True, key=key))

    async def _follow_annotation(self) -> None:
        if self._is_noted is not False:
            self._lost = await self._read_annotation()
            self._is_noted = True
        if self._lost and await self._living_definition():
            with suppress(ApiRefused):
                await self._annotate(None)
            self._lost = ""
        elif not self._is_noted:
            await self._annotate(self._lost)
            self._is_noted = True

    async def _living_definition(self) -> str:
        """The UID of the CRD. Empty: it is gone, or is being deleted."""
        found, _ = await self._api.list_as(DEFINITION, lambda each: each["metadata"])
        return next((each["uid"] for each in found if "deletionTimestamp" not in each), "")

    async def _read_annotation(self) -> str:
        metadata = (await self._api.request("GET", self._path))["metadata"]
        self._node_uid = metadata.get("uid", "")
        return (metadata.get("annotations") or {}).get(LOST_POLICIES) or ""

    async def _annotate(self, names: str | None) -> None:
        patch = {"metadata": {"annotations": {LOST_POLICIES: names}}}
        await self._api.request("PATCH", self._path, patch, kind="application/merge-patch+json")

    def _problem(self, names: str) -> Problem:
        cause = f"the CRD of ClusterNetworkPolicy was deleted with its policies, such as {names}"
        return Problem(self._service, KIND, Severity.ERROR, cause, _REMEDY)


async def some_policies(api: ApiClient) -> dict[str, str]:
    """What `look` takes, for a caller without a watch. Raises ApiAway and ApiRefused."""
    group = await _unless_absent(api, f"/apis/{_GROUP}")
    for version in group.get("versions", ()):
        path = with_query(f"/apis/{version['groupVersion']}/{_RESOURCE}", {"limit": str(_NAMED)})
        if page := await _unless_absent(api, path):
            found = (each["metadata"] for each in page["items"])
            return {each["name"]: each.get("uid", "") for each in found}
    return {}


async def _unless_absent(api: ApiClient, path: str) -> Object:
    try:
        return await api.request("GET", path)
    except ApiRefused as error:
        if error.status == HTTPStatus.NOT_FOUND:
            return {}
        raise
