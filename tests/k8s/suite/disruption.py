"""Agents end and start again. No packet of running pods is lost."""

from __future__ import annotations

import time

import pytest

from tests.k8s import figures
from tests.k8s.agents import agents, all_ready
from tests.k8s.cluster import Cluster, wait
from tests.k8s.workload import (
    Counting,
    Object,
    across,
    address,
    failures,
    netns_of,
    node_of,
    running,
)

MODULES = ["weave_gossip", "weave_ipam", "weave_router", "weave_cni_shim", "weave_npc"]


def lossless(what: str, result: Object) -> None:
    """Prints the number of packets, and fails if one is missing."""
    shown = f"{result['lost']} of {result['sent']} lost, gap {result['longest_gap_s']} s at most"
    figures.note(what, shown)
    assert result["sent"] > 1000
    assert (result["lost"], result["refused"]) == (0, 0), result


def test_no_packet_is_lost_when_all_agents_are_deleted(cluster: Cluster) -> None:
    before = {pod["metadata"]["uid"] for pod in agents(cluster)}
    with Counting(cluster, *across(running(cluster, "web"))) as traffic:
        cluster.kubectl("delete", "pods", "-n", "kube-system", "-l", "name=weave-net")
        wait("new agents are ready", lambda: all_ready(cluster), 120)
        result = traffic.result()

    assert before.isdisjoint(pod["metadata"]["uid"] for pod in agents(cluster))
    lossless("all agents deleted", result)


def test_router_restores_a_removed_address_of_a_pod(cluster: Cluster) -> None:
    """The router's container has a read-only /proc/sys."""
    pod, other = across(running(cluster, "web"))
    node, own = node_of(cluster, pod), address(pod)
    inside = ["nsenter", f"--net={netns_of(node, own)}", "ip", "addr"]
    node.exec(*inside, "del", f"{own}/32", "dev", "eth0")

    wait("the address is back", lambda: f" {own}/32 " in node.exec(*inside, "show", "eth0"))
    assert failures(cluster, [other], [pod], "ping") == []


@pytest.mark.nightly
def test_no_packet_is_lost_by_a_rolling_update(cluster: Cluster) -> None:
    before = {pod["metadata"]["uid"] for pod in agents(cluster)}
    with Counting(cluster, *across(running(cluster, "web"))) as traffic:
        start = time.monotonic()

        cluster.kubectl("rollout", "restart", "-n", "kube-system", "daemonset/weave-net")
        wait("the update is through", lambda: all_ready(cluster), 240)
        seconds = time.monotonic() - start
        result = traffic.result()

    figures.note("rolling update of three nodes", f"{seconds:.0f} s")
    assert before.isdisjoint(pod["metadata"]["uid"] for pod in agents(cluster))
    lossless("rolling update", result)
