"""Ends the account of Helm's hooks, also if Helm does not delete it.

The Job ACCOUNT-expiry becomes the owner of the account, so that Kubernetes deletes both when the
Job's time to live is over.
"""

from __future__ import annotations

from contextlib import suppress

from weave_kubernetes.api import ApiClient, Object
from weave_model.errors import DomainError

_RBAC = "/apis/rbac.authorization.k8s.io/v1"


async def let_expire(api: ApiClient, namespace: str, name: str, job_uid: str) -> None:
    """Gives the account, its Role and its RoleBinding to the Job. Raises DomainError."""
    job = {"apiVersion": "batch/v1", "kind": "Job", "name": f"{name}-expiry", "uid": job_uid}
    await _set_owner(api, f"/api/v1/namespaces/{namespace}/serviceaccounts/{name}", job)
    for kind in ("roles", "rolebindings"):
        await _set_owner(api, f"{_RBAC}/namespaces/{namespace}/{kind}/{name}", job)


async def give_up(api: ApiClient, namespace: str, name: str) -> None:
    """Ends an account with a ClusterRole now. A Job cannot own that role or its binding."""
    path = f"{_RBAC}/clusterrolebindings/{name}"
    with suppress(DomainError):
        binding = await api.request("GET", path)
        owner = {key: binding[key] for key in ("apiVersion", "kind")}
        owner |= {"name": name, "uid": binding["metadata"]["uid"]}
        # Without the binding, the account could not delete the role.
        await _set_owner(api, f"{_RBAC}/clusterroles/{name}", owner)
    job = f"/apis/batch/v1/namespaces/{namespace}/jobs/{name}-expiry"
    for each in (path, job):
        with suppress(DomainError):
            await api.request("DELETE", each, {"propagationPolicy": "Background"})


async def _set_owner(api: ApiClient, path: str, owner: Object) -> None:
    patch = {"metadata": {"ownerReferences": [owner]}}
    await api.request("PATCH", path, patch, kind="application/merge-patch+json")
