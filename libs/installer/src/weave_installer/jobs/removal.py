"""The requests that an uninstall sends to the API server."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from http import HTTPStatus

from weave_kubernetes import cleanup
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, Object, with_query
from weave_kubernetes.old_networks import run_by
from weave_kubernetes.pauses import Pauses
from weave_kubernetes.survey import NODES, served_since

# The wait ends after this time without progress. An agent may take 30 s to end.
PATIENCE_S = 90.0
# No Node has this label, so a DaemonSet that selects it is idle (templates/_cleanup.tpl).
NO_NODE = "weave-net.io/no-node"
_ALL_NODES = "all nodes"
_OWN_PODS_S = 20.0
_POLL_S = 0.5
_ATTEMPTS = 5
_PATCH_TYPES = {
    "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json",
}


class Removal:
    """Removes the release `name`. `cleaners` names the DaemonSet that cleans its nodes.

    Each method can be repeated, and raises ApiAway or ApiRefused.
    """

    def __init__(self, api: ApiClient, namespace: str, name: str, cleaners: str) -> None:
        self._api = api
        self._name = name
        self._core = f"/api/v1/namespaces/{namespace}"
        self._apps = f"/apis/apps/v1/namespaces/{namespace}"
        self._agents = f"{self._apps}/daemonsets/{name}"
        self._cleaners = f"{self._apps}/daemonsets/{cleaners}"
        self._cleaner_pods = self._pods(cleaners)

    async def has_agents(self) -> bool:
        """Returns whether the DaemonSet of the agents exists."""
        return await self._exists(self._agents)

    async def old_network(self) -> str | None:
        """Names the other network whose DaemonSet has the name of our agents."""
        network = run_by(await self._request_if_there("GET", self._agents) or {})
        return network.name if network else None

    async def has_cleaners(self) -> bool:
        """Returns whether the DaemonSet that cleans the nodes exists."""
        return await self._exists(self._cleaners)

    async def end_own_pods(self) -> None:
        """Ends our pods on the pod network, because a runtime cannot remove them after that is
        gone. These are the viewer, and what `helm test` has left."""
        test, viewer = f"{self._name}-test", f"{self._name}-viewer"
        await self._delete(f"{self._core}/pods/{test}")
        await self._delete(f"{self._apps}/daemonsets/{test}")
        await self._delete(f"{self._apps}/statefulsets/{viewer}")
        # This polls a server, so there is no event. The pods of a node that is down never end.
        with suppress(TimeoutError):
            async with asyncio.timeout(_OWN_PODS_S):
                for app in (test, viewer):
                    while (await self._api.list_as(self._pods(app), bool))[0]:  # noqa: ASYNC110
                        await asyncio.sleep(_POLL_S)

    async def end_agents(self) -> None:
        """Deletes the agents and sleeve, and the settings, without which no node is cleaned."""
        await self._delete(self._agents)
        await self._delete(f"{self._agents}-sleeve")
        await self._delete(f"{self._core}/configmaps/{self._name}-settings")

    async def wake_cleaners(self, *, is_awake: bool) -> None:
        """Gives each node a pod that cleans it, or takes these pods away."""
        selector = {"nodeSelector": {NO_NODE: None if is_awake else "true"}}
        patch = {"spec": {"template": {"spec": selector}}}
        await self._api.request("PATCH", self._cleaners, patch, kind=_PATCH_TYPES["merge"])

    async def delete_cleaners(self) -> None:
        """Frees the host port of the agents, which the cleaning pods have."""
        await self._delete(self._cleaners)

    async def wait_for_nodes(self) -> dict[str, str]:
        """Returns the reason for each node that is not clean in the end."""
        left, pauses = {_ALL_NODES: "Kubernetes has not created the pods"}, Pauses(_POLL_S, 2.0)
        now, best = asyncio.get_running_loop().time, 0
        pods: list[Object] = []
        with suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_S) as patience:
                while left:
                    await asyncio.sleep(pauses.next_s())
                    with suppress(ApiAway):
                        pods, _ = await self._api.list(self._cleaner_pods)
                        cleaners = await self._api.request("GET", self._cleaners)
                        found = cleanup.unclean(cleaners, pods)
                        left = left if found is None else found
                        # Kubernetes limits the rate of new pods, so many nodes take long.
                        if (clean := sum(map(cleanup.is_clean, pods))) > best:
                            best = clean
                            patience.reschedule(now() + PATIENCE_S)
        if _ALL_NODES in left:
            return left
        # A DaemonSet does not count a node that has got a taint since its agent started.
        served, _ = await self._api.list_as(NODES, _name_if_served)
        missed = set(filter(None, served)).difference(map(cleanup.node_of, pods))
        return left | dict.fromkeys(missed, "the values tolerations and nodeSelector leave it out")

    async def clean_cluster(self) -> None:
        """Deletes Coordination, and removes our marks from all Nodes."""
        await self._delete(f"{self._core}/configmaps/{self._name}")
        names, _ = await self._api.list_as(NODES, _name_if_marked)
        for name in filter(None, names):
            await self._unmark(f"{NODES}/{name}")

    async def _unmark(self, path: str) -> None:
        for attempt in range(1, _ATTEMPTS + 1):
            try:
                for body, kind, part in cleanup.patches(await self._api.request("GET", path)):
                    where = f"{path}/{part}" if part else path
                    await self._api.request("PATCH", where, body, kind=_PATCH_TYPES[kind])
            except ApiRefused as error:
                if error.status == HTTPStatus.NOT_FOUND:
                    return
                if error.status != HTTPStatus.CONFLICT or attempt == _ATTEMPTS:
                    raise
            else:
                return

    def _pods(self, app: str) -> str:
        return with_query(f"{self._core}/pods", {"labelSelector": f"app={app}"})

    async def _exists(self, path: str) -> bool:
        found = await self._request_if_there("GET", path)
        return found is not None and "deletionTimestamp" not in found["metadata"]

    async def _delete(self, path: str) -> None:
        await self._request_if_there("DELETE", path)

    async def _request_if_there(self, method: str, path: str) -> Object | None:
        try:
            return await self._api.request(method, path)
        except ApiRefused as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return None


def _name_if_marked(node: Object) -> str:
    return str(node["metadata"]["name"]) if any(cleanup.patches(node)) else ""


def _name_if_served(node: Object) -> str:
    return str(node["metadata"]["name"]) if served_since(node) else ""
