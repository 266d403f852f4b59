"""Waits until a DaemonSet has cleaned all nodes, and then removes our marks from the Nodes.

    python -m weave_installer.jobs.cleanup NAMESPACE NAME

Helm runs this as a hook after it has deleted the release. So it also cleans the nodes whose agents
could not. Exit status 1 makes `helm uninstall` fail and print the log, which names what is left.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys
from contextlib import suppress
from http import HTTPStatus

from weave_installer.jobs import hook_account
from weave_kubernetes import cleanup
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, Object, with_query
from weave_kubernetes.pauses import Pauses
from weave_kubernetes.survey import NODES
from weave_model.errors import DomainError

# An agent may take 30 s to end. Helm waits five minutes.
PATIENCE_S = 90.0
_POLL_S = 0.5
_ATTEMPTS = 5
_PATCH_TYPES = {
    "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json",
}

log = logging.getLogger(__name__)


async def finish(api: ApiClient, namespace: str, name: str) -> dict[str, str] | None:
    """The reason for each node that is not clean. None: still installed. Raises DomainError."""
    agents = f"/apis/apps/v1/namespaces/{namespace}/daemonsets/{name}"
    cleaners, folder = f"{agents}-cleanup", f"/api/v1/namespaces/{namespace}"
    selected = with_query(f"{folder}/pods", {"labelSelector": f"app={name}-cleanup"})
    left, pauses = {"all nodes": "Kubernetes has not created the pods"}, Pauses(_POLL_S, 2.0)
    try:
        # kubectl ignores the annotations of hooks.
        if await _exists(api, agents):
            return None
        with suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_S):
                while left:
                    await asyncio.sleep(pauses.next_s())
                    with suppress(ApiAway):
                        pods, _ = await api.list(selected)
                        found = cleanup.unclean(await api.request("GET", cleaners), pods)
                        left = left if found is None else found
    finally:
        # Its pods have the host port of the agents.
        with suppress(ApiRefused):
            await api.request("DELETE", cleaners)
    # An agent that could not clean up may have written these again.
    with suppress(ApiRefused):
        await api.request("DELETE", f"{folder}/configmaps/{name}")
    await clean_node_objects(api)
    return left


async def _run(api: ApiClient, namespace: str, name: str) -> dict[str, str] | None:
    """Like `finish`. However that ends, the account of the Job ends with it."""
    work = asyncio.create_task(finish(api, namespace, name))
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, work.cancel)
    try:
        return await work
    except asyncio.CancelledError:
        if not work.cancelled():
            raise
        return {"all nodes": "the pod of the Job was terminated"}
    finally:
        await hook_account.give_up(api, namespace, f"{name}-cleanup")


async def clean_node_objects(api: ApiClient) -> None:
    """Removes our marks from all Nodes. Raises ApiAway."""
    try:
        names, _ = await api.list_as(NODES, _name_if_marked)
        for name in filter(None, names):
            await _unmark(api, f"{NODES}/{name}")
    except ApiRefused as error:
        log.warning("%s: Nodes may keep our taint; run %s", error, cleanup_command())


def cleanup_command() -> str:
    """The chart knows its options."""
    return os.environ.get("CLEANUP_COMMAND") or "kubectl weave cleanup --image=IMAGE"


def _name_if_marked(node: Object) -> str:
    return str(node["metadata"]["name"]) if any(cleanup.patches(node)) else ""


async def _unmark(api: ApiClient, path: str) -> None:
    for attempt in range(1, _ATTEMPTS + 1):
        try:
            for body, kind, part in cleanup.patches(await api.request("GET", path)):
                where = f"{path}/{part}" if part else path
                await api.request("PATCH", where, body, kind=_PATCH_TYPES[kind])
        except ApiRefused as error:
            if error.status != HTTPStatus.CONFLICT or attempt == _ATTEMPTS:
                raise
        else:
            return


async def _exists(api: ApiClient, path: str) -> bool:
    try:
        return "deletionTimestamp" not in (await api.request("GET", path))["metadata"]
    except ApiRefused as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        return False


def report(left: dict[str, str] | None) -> str:
    """For the user of Helm."""
    if left is None:
        return "Nothing is removed, because weave-net is still installed.\n"
    if not left:
        return "All nodes are clean.\n"
    nodes = "".join(f"  {node}: {reason}\n" for node, reason in sorted(left.items()))
    return (
        f"weave-net is uninstalled, but these nodes may keep its {cleanup.LEFT}:\n{nodes}"
        f"When they work again, run: {cleanup_command()}\n"
    )


def main() -> int:
    """Returns the exit status."""
    if len(sys.argv) != 3:
        sys.stderr.write("usage: cleanup NAMESPACE NAME\n")
        return 2
    try:
        left = asyncio.run(_run(ApiClient.in_cluster(os.environ), *sys.argv[1:]))
    except DomainError as error:
        left = {"all nodes": str(error)}
    sys.stdout.write(report(left))
    return int(bool(left))


if __name__ == "__main__":
    sys.exit(main())
