"""Finds running pods that have an address of our range from another network, or from an earlier
install. ipam gives these addresses to no new pod.

A pod is old if weave-net does not serve its node, or if its sandbox is older than the install. It
stays so while it runs.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from typing import NamedTuple

from weave_kubernetes.api import ApiClient, ApiRefused, Object, with_query
from weave_kubernetes.survey import (
    NODES,
    addresses_of,
    condition,
    has_running_sandbox,
    is_served,
    prefixes,
)
from weave_model.prefix import Prefix, intersect, overlap

# In a larger cluster a list of all pods is expensive, so only its first nodes read one.
SMALL_CLUSTER = 100
RUNNING = "spec.hostNetwork=false,status.phase=Running"
_PODS = with_query("/api/v1/pods", {"fieldSelector": RUNNING})


class OldPods(NamedTuple):
    """`reserved` also has the subnets from which another network still serves nodes."""

    reserved: tuple[Prefix, ...] = ()
    # Name and address of each one on this node.
    here: tuple[tuple[str, Prefix], ...] = ()


class _Node(NamedTuple):
    name: str
    is_served: bool
    subnets: tuple[Prefix, ...]


class _Pod(NamedTuple):
    name: str
    node: str
    addresses: tuple[Prefix, ...]
    since: str


async def read(
    api: ApiClient, node: str, configmap: str, ranges: Collection[Prefix], known: Collection[Prefix]
) -> OldPods:
    """`configmap` is the path of ours. `known`: what the last call has reserved.

    Raises ApiAway and ApiRefused.
    """
    nodes, _ = await api.list_as(NODES, _node)
    others = {each.name: each.subnets for each in nodes if not each.is_served}
    if len(nodes) > SMALL_CLUSTER and len(others) * 2 < len(nodes) and not known:
        return OldPods()
    installed = ""
    with suppress(ApiRefused):
        installed = (await api.request("GET", configmap))["metadata"].get("creationTimestamp", "")
    pods, _ = await api.list_as(_PODS, lambda pod: _pod(pod, ranges))
    held = frozenset(known)
    old = [
        pod
        for pod in filter(None, pods)
        if pod.node in others or "" < pod.since < installed or held.intersection(pod.addresses)
    ]
    reserved = {address for pod in old for address in pod.addresses}
    for pod in old:
        # The other network may give the next pod there any address of the subnet.
        if pod.node != node and overlap(pod.addresses, subnets := others.get(pod.node, ())):
            reserved.update(intersect(ranges, subnets))
    here = sorted((pod.name, each) for pod in old if pod.node == node for each in pod.addresses)
    return OldPods(tuple(sorted(reserved)), tuple(here))


def started(pod: Object) -> str:
    """The time at which the sandbox of a pod began. Empty if it is not known."""
    sandbox = condition(pod, "PodReadyToStartContainers").get("lastTransitionTime")
    return str(sandbox or pod["status"].get("startTime", ""))


def _node(item: Object) -> _Node:
    subnets = prefixes((item.get("spec") or {}).get("podCIDRs"))
    return _Node(item["metadata"]["name"], is_served(item), subnets)


def _pod(item: Object, ranges: Collection[Prefix]) -> _Pod | None:
    addresses = tuple(each for each in addresses_of(item) if overlap([each], ranges))
    if not (addresses and has_running_sandbox(item)):
        return None
    name = f"{item['metadata']['namespace']}/{item['metadata']['name']}"
    return _Pod(name, item["spec"].get("nodeName", ""), addresses, started(item))
