"""The memory of the agents, as their kubelets report it."""

from __future__ import annotations

import json
from typing import NamedTuple

from tests.k8s import figures
from tests.k8s.agents import agents
from tests.k8s.cluster import Cluster


class Use(NamedTuple):
    """In MiB. The working set also has kernel memory, and the files that were read last."""

    working_set: float
    anonymous: float


def read(cluster: Cluster) -> list[dict[str, Use]]:
    """For each agent, the use of each container. A report may be some seconds old."""
    return [_containers(cluster, agent) for agent in agents(cluster)]


def of_largest_agent(uses: list[dict[str, Use]]) -> Use:
    """The highest sums."""
    return Use(
        max(sum(use.working_set for use in agent.values()) for agent in uses),
        max(sum(use.anonymous for use in agent.values()) for agent in uses),
    )


def note(uses: list[dict[str, Use]]) -> None:
    """Notes the highest figures of each container, and of a whole agent."""
    rows = {name: of_largest_agent([{name: each[name]} for each in uses]) for name in uses[0]}
    for name, use in [*sorted(rows.items()), ("an agent", of_largest_agent(uses))]:
        text = f"{use.working_set:.0f} MiB (anonymous: {use.anonymous:.0f} MiB)"
        figures.note(f"working set of {name}, at most", text)


def _containers(cluster, agent):
    path = f"/api/v1/nodes/{agent['spec']['nodeName']}/proxy/stats/summary"
    return {
        container["name"]: Use(memory["workingSetBytes"] / 2**20, memory["rssBytes"] / 2**20)
        for pod in json.loads(cluster.kubectl("get", "--raw", path))["pods"]
        if pod["podRef"]["name"] == agent["metadata"]["name"]
        for container in pod["containers"]
        if (memory := container.get("memory", {})).get("rssBytes")
    }
