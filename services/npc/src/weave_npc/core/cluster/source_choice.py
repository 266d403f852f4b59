"""Decides where `podSource=auto` takes the pods of other nodes from.

A small cluster uses the API server, and a large one the mesh. Only the Nodes count for the size.
Some nodes of a large cluster may not publish all their pods: they have no agent, an old one, or too
many pods. Others have stopped publishing, or the mesh does not reach them. A few of them are
watched one by one at the API server. If there are many, one watch of all pods is cheaper.

All nodes come to the same decision at about the same time, and each change costs the API server a
list for each of them. So each limit has a second one for the way back, and the shell chooses the
delay of the most expensive change at random.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_npc.core.facts import Node, Pod

# A cluster is large above LARGE nodes, and stays so down to SMALL.
LARGE, SMALL = 100, 80
# Nodes that do not publish all their pods: with FEW the mesh is taken, above MANY it is left.
FEW, MANY = 5, 10
# Each watch is one more connection from each node to the API server.
MOST_WATCHED = 20
# A document, the ring and the Node of a peer do not arrive at the same moment.
SETTLE_S = 5.0
# An agent that restarts has its taint for a shorter time.
RESTART_S = 60.0
# A start gives up on the mesh if no further document comes for so long, and at the latest.
SILENCE_S, START_S = 30.0, 180.0


@dataclass(slots=True)
class Survey:
    """The other nodes, by what they publish."""

    # Their documents are missing, or lack pods.
    lacking: set[str] = field(default_factory=set)
    # How many of these may only be late.
    awaited: int = 0
    # Their agents are not ready or not reachable, so their documents may be out of date.
    stopped: set[str] = field(default_factory=set)
    complete: int = 0
    # Their documents may be out of date, too. But they do not count as stopped, because the outage
    # of a zone must not add load to the API server.
    silent: set[str] = field(default_factory=set)


def survey(
    nodes: Iterable[Node],
    pods: Iterable[Pod],
    is_complete: Callable[[PeerName], bool | None],
    is_reached: Callable[[PeerName], bool],
) -> Survey:
    """`is_complete` tells whether a peer publishes all its pods. None: that is not known yet."""
    found, joining = Survey(), set[str]()
    for node in nodes:
        if node.publisher is None:
            (joining if node.is_kubelet_unready else found.lacking).add(node.name)
        elif answer := is_complete(node.publisher):
            found.complete += 1
            if node.is_kubelet_silent:
                found.silent.add(node.name)
            elif node.is_agent_unready or not is_reached(node.publisher):
                found.stopped.add(node.name)
        else:
            found.lacking.add(node.name)
            found.awaited += answer is None
    # A node that joins starts no pods until its agent runs. One with pods is not joining.
    if joining:
        found.lacking.update(pod.node for pod in pods if pod.node in joining and pod.addresses)
    return found


class Choice(NamedTuple):
    """The source and its reason. With the mesh, the pods of `watched` come from the API server."""

    is_mesh: bool
    reason: str
    watched: frozenset[str] = frozenset()


class SourceChoice:
    """`delay_s`: how long too many nodes may lack documents before the mesh is left."""

    def __init__(self, delay_s: float) -> None:
        self._delay_s = delay_s
        self._last: Choice | None = None
        self._is_large = False
        # Since when each node has been lacking or stopped.
        self._since: dict[str, float] = {}
        self._too_many_since: float | None = None
        # At the start: the most complete documents so far, and the time of that.
        self._progress = -1, 0.0
        self._began: float | None = None

    @property
    def has_timers(self) -> bool:
        """Whether the choice can change by time alone."""
        return self._last is None or (self._last.is_mesh and bool(self._since))

    def choose(
        self, nodes: int, look: Callable[[], Survey], now: float, *, has_mesh: bool
    ) -> Choice | None:
        """`look` is called only in a large cluster. `has_mesh`: gossip and ipam have answered.

        None: a start should wait for more documents.
        """
        self._is_large = nodes >= SMALL if self._is_large else nodes > LARGE
        if not self._is_large:
            self._since = {}
            self._last = Choice(False, f"the cluster has at most {LARGE} nodes")
            return self._last
        found = look()
        if self._last is None and self._should_wait(found, now, has_mesh=has_mesh):
            return None
        self._since = {name: self._since.get(name, now) for name in found.lacking | found.stopped}
        overdue = {name for name in found.stopped if now - self._since[name] >= RESTART_S}
        missed = found.lacking | overdue
        if self._fits_mesh(len(found.lacking), len(missed), now):
            watched = self._watched(found, now)
            self._last = Choice(True, _mesh_reason(nodes, watched, missed), watched)
        else:
            lacking = f"{len(missed)} nodes, such as {min(missed)}"
            self._last = Choice(False, f"the mesh does not have all pods of {lacking}")
        return self._last

    def _should_wait(self, found: Survey, now: float, *, has_mesh: bool) -> bool:
        self._began = now if self._began is None else self._began
        if now - self._began >= START_S:
            return False
        if found.complete > self._progress[0]:
            self._progress = found.complete, now
        if now - self._progress[1] >= SILENCE_S or len(found.lacking) - found.awaited > MANY:
            return False
        return not has_mesh or len(found.lacking) > MANY

    def _fits_mesh(self, lacking: int, missed: int, now: float) -> bool:
        """`missed` counts the lacking nodes, and those that stay stopped."""
        fits = lacking <= MANY and missed <= MOST_WATCHED
        if self._last is not None and not self._last.is_mesh:
            fits = lacking <= FEW and missed <= MANY
        if fits or self._last is None or not self._last.is_mesh:
            self._too_many_since = None
            return fits
        if self._too_many_since is None:
            self._too_many_since = now
        return now - self._too_many_since < self._delay_s

    def _watched(self, found: Survey, now: float) -> frozenset[str]:
        is_running = self._last is not None and self._last.is_mesh
        before = self._last.watched if self._last else frozenset()

        def is_due(name: str) -> bool:
            # The kernel may have newer labels than the document, also from before a restart.
            if name in before or not is_running:
                return True
            if name in found.silent:
                return False
            return now - self._since[name] >= (RESTART_S if name in found.stopped else SETTLE_S)

        def rank(name: str) -> tuple[bool, bool, bool, str]:
            return name in found.silent, name in found.stopped, name not in before, name

        due = filter(is_due, self._since.keys() | found.silent)
        return frozenset(sorted(due, key=rank)[:MOST_WATCHED])


def _mesh_reason(nodes: int, watched: frozenset[str], missed: set[str]) -> str:
    reason = f"the cluster has {nodes} nodes"
    if watched:
        reason += f"; the API server for {', '.join(sorted(watched))}"
    if len(watched) == MOST_WATCHED and (unknown := len(missed - watched)):
        reason += f"; pods of {unknown} more nodes may be unknown or out of date"
    return reason
