"""Tells all nodes that weave-net is being uninstalled, and waits until they have cleaned up.

    python -m weave_gossip.kubernetes.uninstall NAMESPACE CONFIGMAP POD-SELECTOR

Helm runs this as a hook before it deletes the release, while the agents still run. At the end it
deletes the ConfigMap, so that the next installation starts without old state.

WEAVE_UNINSTALL_JOB names the Job that runs this. A hook that kubectl has created does nothing.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
import time
import uuid
from contextlib import suppress
from urllib.parse import quote

from weave_gossip.kubernetes import receipts
from weave_gossip.kubernetes.configmap import ConfigMapCoordination
from weave_gossip.kubernetes.uninstall_sign import UninstallSign
from weave_installer.jobs.cleanup import clean_node_objects, cleanup_command
from weave_kubernetes import cleanup
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, Object
from weave_kubernetes.pauses import Pauses
from weave_kubernetes.survey import condition
from weave_model.errors import DomainError
from weave_runtime.observability import logs
from weave_runtime.rpc.coordination import UNINSTALL_KEY, Coordination, RevisionConflictError

log = logging.getLogger(__name__)

KEY = UNINSTALL_KEY
DONE_PREFIX = receipts.DONE_PREFIX
# With more nodes or a longer name, the nodes answer with receipts instead of keys. The API server
# repeats concurrent patches of one object internally, which is slow for many.
MAX_KEYS = 20
MAX_NAME = 200
# An agent cleans up within seconds. A node that is down never does.
PATIENCE_S = 90.0
# An agent that is not ready may still clean up, but one with a service that does not run cannot.
UNREADY_S = 10.0
_POLL_S = 0.5
_OWN_PODS_S = 20.0
# Makes sure that the ConfigMap exists, because it owns the receipts.
_OWNER_KEY = "receipts"


async def uninstall(api: ApiClient, namespace: str, name: str, selector: str, job: str = "") -> int:
    """Returns the exit status. It is 0 even if some nodes did not answer; the log names them."""
    if job and await _is_stray_hook(api, namespace, job):
        log.warning(
            "nothing is uninstalled, because Helm has not started this hook; "
            "to clean the nodes without Helm, see weave-net-uninstall.yaml"
        )
        return 0
    await _remove_own_pods(api, namespace, name)
    coordination = ConfigMapCoordination(api, namespace, name)
    folder = f"/api/v1/namespaces/{namespace}/configmaps"
    agents = await _agents(api, namespace, selector)
    nodes = frozenset(agents)
    # Nodes that are clean since an interrupted run answer only a new value.
    demand = uuid.uuid4().hex.encode()
    if len(nodes) > MAX_KEYS or any(len(node) > MAX_NAME for node in nodes):
        await _write_once(coordination, _OWNER_KEY, b"")
        demand = receipts.demand_for(
            (await api.request("GET", f"{folder}/{name}"))["metadata"]["uid"]
        )
    sign = UninstallSign(api, namespace, name)
    # Any node may have written another value before.
    present = await coordination.get(KEY)
    await sign.give(demand)
    try:
        await coordination.compare_and_swap(KEY, present.revision if present else 0, demand)
    except DomainError:
        # Otherwise a node could use the sign later.
        await sign.give(b"")
        raise
    log.info("waiting for nodes to clean up", extra={"nodes": len(nodes)})
    left, pauses = nodes, Pauses(_POLL_S, 4 * _POLL_S)
    with suppress(TimeoutError):
        async with asyncio.timeout(PATIENCE_S):
            brief_end = time.monotonic() + UNREADY_S
            while left := await _not_done(api, folder, coordination, left):
                if time.monotonic() > brief_end and not any(map(agents.get, left)):
                    break
                await asyncio.sleep(pauses.next_s())
    for node in sorted(left):
        log.warning("node has not cleaned up", extra={"node": node})
    if left:
        log.warning(
            "these nodes may keep the %s of weave-net. Helm cleans them next. Without Helm, delete "
            "the manifests, and run: %s",
            cleanup.LEFT,
            cleanup_command(),
        )
    with suppress(ApiRefused):
        await api.request("DELETE", f"{folder}/{name}")
    await sign.give(b"")
    await clean_node_objects(api)
    return 0


async def _remove_own_pods(api: ApiClient, namespace: str, name: str) -> None:
    """They use the pod network, and a runtime cannot remove them after that is gone.

    Helm keeps the pod of `helm test` for its log, and the servers of an interrupted test.
    """
    pods = f"/api/v1/namespaces/{namespace}/pods"
    with suppress(ApiRefused):
        await api.request("DELETE", f"{pods}/{name}-test")
    for kind, app in (("statefulsets", f"{name}-viewer"), ("daemonsets", f"{name}-test")):
        selected = f"{pods}?labelSelector={quote(f'app={app}')}"
        # Usually there is nothing to delete.
        with suppress(ApiRefused, TimeoutError):
            async with asyncio.timeout(_OWN_PODS_S):
                await api.request("DELETE", f"/apis/apps/v1/namespaces/{namespace}/{kind}/{app}")
                while (await api.list_as(selected, bool))[0]:  # noqa: ASYNC110 - it asks a server
                    await asyncio.sleep(_POLL_S)


async def _is_stray_hook(api: ApiClient, namespace: str, job: str) -> bool:
    """kubectl ignores the annotations of hooks. The API server records who has created the Job."""
    found = await api.request("GET", f"/apis/batch/v1/namespaces/{namespace}/jobs/{job}")
    metadata = found["metadata"]
    writers = [each.get("manager", "") for each in metadata.get("managedFields") or ()]
    is_hook = "helm.sh/hook" in (metadata.get("annotations") or {})
    # Programs that embed Helm write under any name.
    return is_hook and any(each.startswith(("kubectl", "kustomize")) for each in writers)


async def _write_once(coordination: Coordination, key: str, value: bytes) -> None:
    with suppress(RevisionConflictError):  # an earlier run has written it
        await coordination.compare_and_swap(key, 0, value)


async def _agents(api: ApiClient, namespace: str, selector: str) -> dict[str, bool]:
    """For each node with an agent, whether that may be ready."""

    def state(pod: Object) -> tuple[str, bool]:
        is_running = (pod.get("status") or {}).get("phase") == "Running"
        may_be_ready = is_running and condition(pod, "Ready").get("status") != "False"
        return pod["spec"].get("nodeName", ""), may_be_ready

    path = f"/api/v1/namespaces/{namespace}/pods?labelSelector={quote(selector)}"
    states, _ = await api.list_as(path, state)
    return {node: may_be_ready for node, may_be_ready in sorted(states) if node}


async def _not_done(
    api: ApiClient, folder: str, coordination: Coordination, nodes: frozenset[str]
) -> frozenset[str]:
    # One read brings all entries.
    demand = await coordination.get(KEY)
    done = set(coordination.entries.items)
    with suppress(ApiAway):
        done.update(await receipts.read(api, folder, demand.value if demand else b""))
    return frozenset(node for node in nodes if DONE_PREFIX + node not in done)


def main() -> int:
    """Returns the exit status."""
    if len(sys.argv) != 4:
        print("usage: uninstall NAMESPACE CONFIGMAP POD-SELECTOR", file=sys.stderr)  # noqa: T201
        return 2
    logs.set_up("uninstall", logging.INFO)
    try:
        namespace, name, selector = sys.argv[1:]
        api, job = ApiClient.in_cluster(os.environ), os.environ.get("WEAVE_UNINSTALL_JOB", "")
        return asyncio.run(uninstall(api, namespace, name, selector, job))
    except DomainError as error:
        log.critical("%s", error)
        return 1


if __name__ == "__main__":
    sys.exit(main())
