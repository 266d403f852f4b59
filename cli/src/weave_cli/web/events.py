"""Finds the events between the states of the cluster."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from weave_cli.web.model import Cluster, Event, Problem
from weave_cli.web.problems import MESH

# The services learn of a change one after the other.
SETTLE_S = 2.0
_UNREACHABLE = "the node is unreachable"


class _Gone(NamedTuple):
    """A problem has left the list. It is solved only if these peers work, from `since_s` on."""

    peers: frozenset[str]
    since_s: float


class Journal:
    """Tells of problems that begin and end, nodes that come and go, and paths of another kind."""

    def __init__(self) -> None:
        self._before = Cluster()
        self._gone: dict[Problem, _Gone] = {}

    def events(self, after: Cluster, time_s: float) -> list[Event]:
        """Takes the next state."""
        before, self._before = self._before, after
        old, new = _problems(before), _problems(after)
        begun = [each for each in new if each not in old]
        self._gone |= {e: _Gone(_concerned(e, before), time_s) for e in old if e not in new}
        # Another problem of the same part may be the old one in new words, or may hide it.
        parts = {each.part for each in begun if each.text != _UNREACHABLE}
        known = {node.peer for node in after.nodes}
        self._gone = {
            problem: gone
            for problem, gone in self._gone.items()
            if problem not in new
            and gone.peers <= known
            and (problem.part not in parts or problem.text == _UNREACHABLE)
        }
        return [
            *(Event(time_s, "fault", each.part, each.text) for each in begun),
            *self._repairs(after, time_s),
            *_nodes(before, after, time_s),
            *_paths(before, after, time_s),
        ]

    def _repairs(self, cluster: Cluster, time_s: float) -> Iterator[Event]:
        working = {node.peer for node in cluster.nodes if node.is_reachable}
        working -= {path.peer for path in cluster.paths if path.state in ("pending", "failed")}
        is_blind = not {"gossip", "router"}.isdisjoint(cluster.silent)
        for problem, gone in list(self._gone.items()):
            if is_blind or not gone.peers <= working:
                self._gone[problem] = gone._replace(since_s=time_s)
            elif time_s - gone.since_s >= SETTLE_S:
                del self._gone[problem]
                is_back = problem.text == _UNREACHABLE
                text = "the node is reachable again" if is_back else f"solved: {problem.text}"
                yield Event(time_s, "repair", problem.part, text)


def _problems(cluster: Cluster) -> dict[Problem, None]:
    """Each unreachable node has events of its own."""
    away = (Problem(node.name, _UNREACHABLE) for node in cluster.nodes if not node.is_reachable)
    return dict.fromkeys((*away, *(each for each in cluster.problems if each.part != MESH)))


def _concerned(problem: Problem, cluster: Cluster) -> frozenset[str]:
    """The peers whose loss would also take this problem off the list."""
    is_own = problem.part == "router"
    own = {e.peer for e in cluster.nodes if (e.is_self if is_own else e.name == problem.part)}
    ends = ({limit.source, limit.destination} for limit in cluster.limits)
    faulty = (path.peer for path in cluster.paths if is_own and path.fault)
    return frozenset(own.union(faulty, *(each for each in ends if each & own)))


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
