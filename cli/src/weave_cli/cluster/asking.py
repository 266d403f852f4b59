"""Asks all nodes the same question."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from weave_cli.cluster.agents import Agents
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import warn
from weave_client import Node


def ask_all[V](
    agents: Agents, question: Callable[[Node], V], missing: dict[str, str]
) -> Iterator[tuple[str, V]]:
    """Yields the answer of each node. Adds the cause to `missing` for a node without one."""
    for node, answer in agents.each(lambda each: agents.ask(each, question), agents.nodes):
        if isinstance(answer, Unusable):
            missing[node] = str(answer)
        else:
            yield node, answer


def told(status: int, missing: Mapping[str, str]) -> int:
    """Names the nodes without an answer. With one, the exit status is 2."""
    by_cause: dict[str, list[str]] = {}
    for node, cause in missing.items():
        by_cause.setdefault(cause, []).append(node)
    for cause, nodes in by_cause.items():
        warn(f"no answer from {', '.join(nodes)}: {cause}")
    return 2 if missing else status
