"""Finds some running pods that got their addresses from this install.

They prove that the cluster has a range and a ring, whatever the ConfigMap says. Such a pod runs on
a Node that weave-net serves. The install began with the DaemonSet, or earlier if a Node has been
served since before it: then the DaemonSet was deleted and created again without an uninstall.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from http import HTTPStatus
from itertools import islice

from weave_installer.ranges import old_pods
from weave_installer.ranges.choice import joined
from weave_kubernetes.api import ApiClient, ApiRefused, Object, with_query
from weave_kubernetes.survey import (
    NODES,
    addresses_of,
    has_running_sandbox,
    is_served,
    served_since,
)
from weave_model.prefix import Prefix, overlap, subtract
from weave_model.problem import Problem, Severity

_PODS = with_query("/api/v1/pods", {"fieldSelector": old_pods.RUNNING})
# Each new node reads them, so the cost must not grow with the cluster.
_READ_PODS = 200
_ASKED_NODES, _ENOUGH_NODES = 20, 3

# Node and address.
ServedPods = tuple[tuple[str, Prefix], ...]


async def read(api: ApiClient, daemon_set: str, former: Collection[Prefix], but: str) -> ServedPods:
    """`daemon_set` is the path of ours. Leaves out the node `but`, and the ranges of a `former`
    network. Raises ApiAway and ApiRefused."""

    def facts(pod: Object) -> tuple[str, tuple[Prefix, ...], str] | None:
        if not has_running_sandbox(pod):
            return None
        return pod["spec"].get("nodeName", but), addresses_of(pod), old_pods.started(pod)

    pods = list(filter(None, (await api.list_as(_PODS, facts, at_most=_READ_PODS))[0]))
    installed = ""
    if pods:
        with suppress(ApiRefused):
            metadata = (await api.request("GET", daemon_set))["metadata"]
            installed = metadata.get("creationTimestamp", "")
    held: dict[str, list[Prefix]] = {}
    young: dict[str, list[Prefix]] = {}
    for node, all_addresses, started in pods:
        addresses = subtract(all_addresses, former)
        if addresses and node != but:
            held.setdefault(node, []).extend(addresses)
            if not "" < started < installed:
                young.setdefault(node, []).extend(addresses)
    served: dict[str, list[Prefix]] = {}
    # Nodes with young pods come first, because the others may have only leftovers.
    for node in islice(young | held, _ASKED_NODES):
        if len(served) == _ENOUGH_NODES:
            break
        item = await _node(api, node)
        if "" < served_since(item) < installed:
            served[node] = held[node]
        elif node in young and is_served(item):
            served[node] = young[node]
    return tuple(sorted((node, address) for node in served for address in served[node]))


def fit(pods: ServedPods, ranges: Collection[Prefix]) -> bool:
    """One pod inside the ranges is enough, because another plugin may have added some."""
    return not pods or overlap([address for _, address in pods], ranges)


def problem(pods: ServedPods, recorded: Collection[Prefix] = ()) -> Problem:
    """Why a node takes no range. `recorded`: the one in Coordination, which does not fit."""
    nodes = ", ".join(sorted({node for node, _ in pods}))
    has = f"has the range {joined(recorded)}" if recorded else "has no range"
    first = "Delete the key `ranges` of the ConfigMap. " if recorded else ""
    return Problem(
        "gossip",
        "range-unknown",
        Severity.ERROR,
        f"the ConfigMap {has}, but pods run on {nodes} with addresses such as {pods[0][1]}",
        f"{first}Start the agent on one of these nodes. If all have lost their state, set "
        "ipam.ranges to their range. Delete Nodes that are gone for good, and pods that are "
        "left from another network",
    )


async def _node(api: ApiClient, name: str) -> Object:
    try:
        return await api.request("GET", f"{NODES}/{name}")
    except ApiRefused as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        return {}
