"""Finds the events between two states of the cluster."""

from __future__ import annotations

from collections.abc import Iterator

from weave_cli.web.model import Cluster, Event
from weave_cli.web.problems import UNREACHABLE


def events(before: Cluster, after: Cluster, time_s: float) -> Iterator[Event]:
    """Problems that begin and end, nodes that come and go, and paths of another kind."""
    old, new = dict.fromkeys(before.problems), dict.fromkeys(after.problems)
    for problem in new:
        if problem not in old:
            yield Event(time_s, "fault", problem.part, problem.text)
    away = {node.name for node in after.nodes if not node.is_reachable}
    for problem in old:
        if problem in new:
            continue
        if problem.text == UNREACHABLE:
            yield Event(time_s, "repair", problem.part, "the node is reachable again")
        # Other faults of an unreachable node are only out of sight.
        elif problem.part not in away:
            yield Event(time_s, "repair", problem.part, f"solved: {problem.text}")
    yield from _nodes(before, after, time_s)
    yield from _paths(before, after, time_s)


def _nodes(before: Cluster, after: Cluster, time_s: float) -> Iterator[Event]:
    # The first answer of gossip is not an event.
    if not before.nodes:
        return
    old, new = ({node.peer for node in cluster.nodes} for cluster in (before, after))
    for node in after.nodes:
        if node.peer not in old:
            yield Event(time_s, "change", node.name, "the node joined the mesh")
    for node in before.nodes:
        if node.peer not in new:
            yield Event(time_s, "change", node.name, "the node was removed from the mesh")


def _paths(before: Cluster, after: Cluster, time_s: float) -> Iterator[Event]:
    """Only those to reachable nodes. The router plans a path to the others, too."""
    names = {node.peer: node.name for node in after.nodes if node.is_reachable}
    old = {path.peer: path for path in before.paths}
    own = next((node.name for node in after.nodes if node.is_self), "")
    for path in after.paths:
        former = old.get(path.peer, path)
        is_changed = (former.label, former.via) != (path.label, path.via)
        # A path that fails is a problem already.
        if not is_changed or path.peer not in names or path.state == "failed":
            continue
        if path.via:
            text = f"packets of pods on {own} now go through {names.get(path.via, path.via)}"
        elif former.via:
            text = f"packets of pods on {own} take the direct path again"
        else:
            text = f"path from {own}: {former.label} became {path.label}"
        yield Event(time_s, "change", names[path.peer], text)
