"""Creates the secret of the mesh, for an installation from rendered manifests.

    python -m weave_installer.jobs.first_secret NAMESPACE SECRET [--introduce]

A secret in the manifests would be public, or another one with each rendering. This Job never reads
or changes a Secret. `--introduce`: the agents accept peers without a secret, so one may be added.
SECRET is the name of the DaemonSet with `-mesh`.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import os
import secrets
import sys
from http import HTTPStatus

from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, with_query
from weave_kubernetes.old_networks import run_by
from weave_kubernetes.pauses import Pauses
from weave_kubernetes.survey import condition
from weave_runtime.observability import logs

_RETRY_S = 2.0

log = logging.getLogger(__name__)


async def create(api: ApiClient, namespace: str, name: str, *, introduces: bool = False) -> str:
    """Returns a line for the log. Raises ApiAway and ApiRefused."""
    owner = name.removesuffix("-mesh")
    if not introduces and await _has_mesh(api, namespace, owner):
        return (
            f"agents are running, and a new secret would split their mesh; if the Secret {name} "
            "is lost, create it again, and delete all weave-net pods at once"
        )
    secret = {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name, "labels": {"name": owner}},
        "stringData": {"password": secrets.token_hex(24)},
    }
    try:
        await api.request("POST", f"/api/v1/namespaces/{namespace}/secrets", secret)
    except ApiRefused as error:
        if error.status != HTTPStatus.CONFLICT:
            raise
        return f"the Secret {name} exists, and stays as it is"
    return f"created the Secret {name}"


async def _has_mesh(api: ApiClient, namespace: str, owner: str) -> bool:
    """Whether agents of ours are ready. A replaced DaemonSet also counts those of Weave Net."""
    agents = await api.request("GET", f"/apis/apps/v1/namespaces/{namespace}/daemonsets/{owner}")
    if not (agents.get("status") or {}).get("numberReady"):
        return False
    path = with_query(f"/api/v1/namespaces/{namespace}/pods", {"labelSelector": f"name={owner}"})
    pods, _ = await api.list(path, at_most=20)
    ours = [pod for pod in pods if not run_by(pod)]
    return ours == pods or any(condition(pod, "Ready").get("status") == "True" for pod in ours)


async def _until_done(options: argparse.Namespace) -> None:
    """On a new cluster, kube-proxy may not lead to the API server yet."""
    api = ApiClient.in_cluster(os.environ)
    pauses = Pauses(_RETRY_S)
    while True:
        try:
            told = await create(api, options.namespace, options.name, introduces=options.introduce)
        except (ApiAway, ApiRefused) as error:
            log.warning("%s, trying again", error)
            await asyncio.sleep(pauses.next_s())
        else:
            log.info("%s", told)
            return


def main() -> int:
    """Returns the exit status."""
    parser = argparse.ArgumentParser(description="Creates the secret of the mesh once")
    parser.add_argument("namespace")
    parser.add_argument("name")
    parser.add_argument("--introduce", action="store_true")
    logs.set_up("secret", logging.INFO)
    asyncio.run(_until_done(parser.parse_args()))
    return 0


if __name__ == "__main__":
    sys.exit(main())
