"""Checks that a pod reaches a server pod on every node. `helm test` runs this.

python -m weave_installer.jobs.connectivity NAMESPACE POD-SELECTOR PORT
"""

from __future__ import annotations

import asyncio
import os
import sys
from urllib.parse import quote

from weave_kubernetes.api import ApiClient, ApiRefused, Object
from weave_model.errors import DomainError
from weave_model.target import format_endpoint
from weave_runtime.network.http_client import HttpError, fetch

# Long enough to pull images first.
PATIENCE_S = 180.0
_POLL_S = 1.0
_TIMEOUT_S = 5.0


async def prove(api: ApiClient, namespace: str, selector: str, port: int) -> int:
    """Prints a line per server and returns the exit status."""
    path = f"/api/v1/namespaces/{namespace}/pods?labelSelector={quote(selector)}"
    latest = asyncio.get_running_loop().time() + PATIENCE_S
    pods, _ = await api.list(path)
    while not (pods and all(map(_addresses, pods))):
        if asyncio.get_running_loop().time() >= latest:
            break
        await asyncio.sleep(_POLL_S)
        pods, _ = await api.list(path)
    failed = 0
    for pod in pods:
        node = pod["spec"].get("nodeName") or "no node"
        for address in _addresses(pod):
            answer = await _fetch(address, port)
            failed += answer != "ok"
            print(f"{node}  {format_endpoint(address, port)}  {answer}")  # noqa: T201
        if not _addresses(pod):
            failed += 1
            print(f"{node}  its test server has not started")  # noqa: T201
    return 1 if failed or not pods else 0


def _addresses(pod: Object) -> list[str]:
    """The addresses of a pod. Empty until it starts."""
    return [entry["ip"] for entry in (pod.get("status") or {}).get("podIPs") or ()]


async def _fetch(address: str, port: int) -> str:
    reason = ""
    for _ in range(3):  # a pod may get its address shortly before the server listens
        try:
            async with asyncio.timeout(_TIMEOUT_S), fetch(address, port, "/") as response:
                return "ok" if response.status == 200 else f"HTTP status {response.status}"
        except (OSError, TimeoutError, HttpError) as error:
            reason = str(error) or "no answer in time"
            await asyncio.sleep(_POLL_S)
    return reason


def main() -> int:
    """Returns the exit status."""
    namespace, selector, port = sys.argv[1:]
    try:
        return asyncio.run(prove(ApiClient.in_cluster(os.environ), namespace, selector, int(port)))
    except (DomainError, ApiRefused) as error:
        print(error, file=sys.stderr)  # noqa: T201
        return 1


if __name__ == "__main__":
    sys.exit(main())
