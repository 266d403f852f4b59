"""The current faults, one sentence each."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from weave_cli.diagnosis.problem_list import problem_list
from weave_cli.sources.answers import Answers
from weave_cli.web.model import Cluster, Limit, Problem

# The part of the problem that names all unreachable nodes. This node is not to blame for it.
MESH = "mesh"
_UNREACHABLE = "peers-unreachable"
# Every node has these.
_SERVICES = {"gossip", "ipam", "router", "cni"}
# A peer can write thousands of documents, and a cluster can have as many faulty policies.
_MAX_EACH = 20
_MAX_LETTERS = 500
# Other documents tell these. If one node failed, all others would publish that to each other.
_KNOWN_TO_ALL = (_UNREACHABLE, "path")
TOPIC = "problems-1"


@dataclass(frozen=True, slots=True)
class Published:
    """The document of a node in the mesh, as JSON."""

    # After a rollback the document stays, but nothing updates it.
    build: str
    problems: tuple[Problem, ...]


def problems(
    answers: Answers, cluster: Cluster, published: Mapping[str, Published]
) -> Iterator[Problem]:
    """Those of this node first, then those of the others."""
    if answers.problems.keys() >= _SERVICES and not answers.left:
        cause = answers.problems["gossip"].removeprefix("gossip: ")
        yield Problem("agent", f"no service answers: {cause}. See whether the agent runs")
        return
    listed = problem_list(answers)
    is_alone = any(each.kind == "mesh-silent" for each in listed)
    for own in listed:
        if own.kind != _UNREACHABLE:
            yield Problem(own.service, f"{own.cause}. {own.remedy}")
        elif not is_alone:
            yield Problem(MESH, f"{own.cause}. {own.remedy}")
    # Without gossip, nothing is known about other nodes.
    if "gossip" in answers.problems:
        return
    yield from _paths(cluster)
    gossip = answers.gossip
    # Services that are started by hand publish none.
    if gossip is None or not published:
        return
    for peer in gossip.peers:
        if not peer.reachable or peer.name == gossip.name:
            continue
        name, told = peer.nickname or peer.name, published.get(peer.name)
        if told is None or told.build != peer.software_version:
            yield Problem(name, "the node does not report its problems: it starts, or is older")
            continue
        for each in told.problems[:_MAX_EACH]:
            yield Problem(name, f"{each.part}: {each.text}"[:_MAX_LETTERS])


def to_publish(answers: Answers) -> tuple[Problem, ...]:
    """The first problems of this node's services."""
    own = [each for each in problem_list(answers) if each.kind not in _KNOWN_TO_ALL]
    return tuple(
        Problem(each.service, f"{each.cause}. {each.remedy}"[:_MAX_LETTERS])
        for each in own[:_MAX_EACH]
    )


def _paths(cluster: Cluster) -> Iterator[Problem]:
    """Stands for the entries about paths, which no node publishes."""
    # The list of this node has the reasons for its own paths.
    own = next((node.peer for node in cluster.nodes if node.is_self), "")
    known = {frozenset((own, path.peer)) for path in cluster.paths if path.fault}
    # Both ends publish most of them, one after the other.
    for ends, limits in _by_ends(cluster.limits).items():
        if ends in known:
            continue
        mtu = min(limit.mtu for limit in limits)
        extent = f"only packets up to {mtu} bytes" if mtu else "no packets"
        nodes = sorted((e for e in cluster.nodes if e.peer in ends), key=lambda e: e.is_self)
        # This node's router takes the problem over as soon as it has noticed the fault itself.
        part = "router" if own in ends else nodes[1].name
        yield Problem(part, f"the direct path to or from {nodes[0].name} carries {extent}")


def _by_ends(limits: Iterable[Limit]) -> Mapping[frozenset[str], list[Limit]]:
    found = defaultdict(list)
    for limit in limits:
        found[frozenset((limit.source, limit.destination))].append(limit)
    return found
