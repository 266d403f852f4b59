"""What the API server knows about the network of a node, for users who can ask no agent."""

from __future__ import annotations

from collections.abc import Iterator

from weave_cli.cluster.agents import is_ready, obstacle
from weave_kubernetes.answers import Object


def problems(pod: Object, node: Object) -> Iterator[str]:
    """`node` is empty if the user may not list Nodes."""
    if not is_ready(pod):
        yield f"its agent is not ready ({obstacle(pod)})"
    for each in node.get("status", {}).get("conditions", ()):
        if (each["type"], each["status"]) == ("NetworkUnavailable", "True"):
            yield f"its Node says NetworkUnavailable: {each.get('message') or each.get('reason')}"


def version(pod: Object) -> str:
    """The tag of the agent's image. Empty: it has only a digest."""
    name = pod["spec"]["containers"][0]["image"].partition("@")[0].rpartition("/")[2]
    return str(name.partition(":")[2])
