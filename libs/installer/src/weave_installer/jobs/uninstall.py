"""Uninstalls weave-net. A DaemonSet cleans each node after its agent has ended, in any state.

    python -m weave_installer.jobs.uninstall STEP NAMESPACE NAME

Helm deletes the release, runs the step `prepare`, creates the DaemonSet NAME-cleanup, and runs
`finish`. Without Helm, the manifest has the idle DaemonSet NAME-uninstall, and the step `all` ends
the agents and wakes it.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import signal
import sys
from contextlib import suppress

from weave_installer.jobs import hook_account
from weave_installer.jobs.removal import Removal
from weave_kubernetes import cleanup
from weave_kubernetes.api import ApiClient, ApiRefused
from weave_model.errors import Absent, Conflict, DomainError

_STILL_INSTALLED = "Nothing is removed, because weave-net is still installed."


async def prepare(api: ApiClient, namespace: str, name: str) -> tuple[int, str]:
    """Lets the hooks' account expire, and ends our own pods. Each step returns the exit status and
    the text for the user, or raises DomainError."""
    told = ""
    try:
        await hook_account.let_expire(api, namespace, f"{name}-cleanup", os.environ["JOB_UID"])
    except ApiRefused as error:
        # A policy of the cluster that forbids this must not prevent the uninstall.
        told = f"The account {name}-cleanup does not expire: {error}"
    removal = Removal(api, namespace, name, f"{name}-cleanup")
    if not await removal.has_agents():
        await removal.end_own_pods()
    return 0, told


async def finish(api: ApiClient, namespace: str, name: str) -> tuple[int, str]:
    """Waits for the nodes. Exit status 1 makes `helm uninstall` fail and print the text."""
    removal = Removal(api, namespace, name, f"{name}-cleanup")
    try:
        try:
            # kubectl ignores the annotations of hooks, and runs them beside the agents.
            if await removal.has_agents():
                return 0, _STILL_INSTALLED
            left = await removal.wait_for_nodes()
        finally:
            await removal.delete_cleaners()
        await removal.clean_cluster()
        return int(bool(left)), _report(left)
    finally:
        await hook_account.give_up(api, namespace, f"{name}-cleanup")


async def run_all(api: ApiClient, namespace: str, name: str) -> tuple[int, str]:
    """Uninstalls without Helm. A node that is left does not fail the Job, so that `kubectl wait`
    returns."""
    removal = Removal(api, namespace, name, f"{name}-uninstall")
    if not await removal.has_cleaners():
        raise Absent(
            f"nothing is removed, because the DaemonSet {name}-uninstall does not exist. Use `helm "
            "uninstall`, or weave-net-uninstall.yaml of the running version"
        )
    if other := await removal.old_network():
        raise Conflict(f"nothing is removed, because the DaemonSet {name} runs {other}")
    await removal.end_own_pods()
    await removal.end_agents()
    try:
        await removal.wake_cleaners(is_awake=True)
        left = await removal.wait_for_nodes()
    finally:
        await removal.wake_cleaners(is_awake=False)
    if await removal.has_agents():
        raise Conflict(
            f"another program has created the DaemonSet {name} again. Turn off its automatic sync, "
            "and repeat the Job"
        )
    await removal.clean_cluster()
    return 0, _report(left)


def _report(left: dict[str, str]) -> str:
    if not left:
        return "All nodes are clean."
    nodes = "".join(f"  {node}: {reason}\n" for node, reason in sorted(left.items()))
    return (
        f"weave-net is uninstalled, but these nodes may keep its {cleanup.LEFT}:\n{nodes}"
        f"When they work again, run: {_cleanup_command()}"
    )


def _cleanup_command() -> str:
    """The chart knows the options of this command."""
    return os.environ.get("CLEANUP_COMMAND") or "kubectl weave cleanup --image=IMAGE"


STEPS = {"prepare": prepare, "finish": finish, "all": run_all}


async def _run(step: str, namespace: str, name: str) -> tuple[int, str]:
    """Runs a step until it ends, or until SIGTERM comes at the Job's deadline."""
    cause = "the pod of the Job was terminated"
    try:
        work = asyncio.create_task(STEPS[step](ApiClient.in_cluster(os.environ), namespace, name))
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, work.cancel)
        with suppress(asyncio.CancelledError):
            return await work
    except DomainError as error:
        cause = str(error)
    return 1, (
        f"The uninstall has failed: {cause}.\n"
        f"When the agents are gone, this cleans the nodes: {_cleanup_command()}"
    )


def main() -> int:
    """Returns the exit status."""
    parser = argparse.ArgumentParser()
    parser.add_argument("step", choices=STEPS)
    parser.add_argument("namespace")
    parser.add_argument("name")
    status, text = asyncio.run(_run(**vars(parser.parse_args())))
    sys.stdout.write(f"{text}\n")
    return status


if __name__ == "__main__":
    sys.exit(main())
