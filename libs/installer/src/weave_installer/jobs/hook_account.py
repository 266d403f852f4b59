"""Ends the account of an uninstall hook, also if Helm does not delete it.

    python -m weave_installer.jobs.hook_account NAMESPACE ACCOUNT

The Job ACCOUNT-expiry runs this before the hook, with its own UID in JOB_UID. It becomes the owner
of the account, so that Kubernetes deletes both when the Job's time to live is over.
"""

from __future__ import annotations

import asyncio
import os
import sys
from contextlib import suppress

from weave_kubernetes.api import ApiClient, ApiRefused, Object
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


def main() -> int:
    """Returns the exit status."""
    if len(sys.argv) != 3 or "JOB_UID" not in os.environ:
        sys.stderr.write("usage: JOB_UID=UID hook_account NAMESPACE ACCOUNT\n")
        return 2
    namespace, name = sys.argv[1:]
    try:
        api = ApiClient.in_cluster(os.environ)
        asyncio.run(let_expire(api, namespace, name, os.environ["JOB_UID"]))
    except DomainError as error:
        sys.stderr.write(f"the account {name} does not expire: {error}\n")
        # A policy of the cluster that forbids this must not prevent the uninstall.
        return 0 if isinstance(error, ApiRefused) else 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
