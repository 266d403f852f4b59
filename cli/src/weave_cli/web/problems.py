"""The current faults, one sentence each."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from weave_cli.answers import Answers, failures_of, stale_policies
from weave_cli.web.model import Cluster, Limit, Problem

UNREACHABLE = "the node is unreachable"
# A peer can write thousands of documents, and a cluster can have as many faulty policies.
_MAX_EACH = 20
_MAX_LETTERS = 500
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
    yield from _own(answers)
    yield from _others(cluster)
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
    return tuple(Problem(p.part, p.text[:_MAX_LETTERS]) for p in _own(answers))[:_MAX_EACH]


def _own(answers: Answers) -> Iterator[Problem]:
    own = [
        *(
            Problem(service, reason.removeprefix(f"{service}: "))
            for service, reason in sorted(answers.problems.items())
        ),
        *_mesh(answers),
        *_data_path(answers),
        *_addresses(answers),
        *_policies(answers),
        *(Problem(*each) for each in failures_of(answers)),
    ]
    yield from own
    for reason in _new_pods(answers):
        # cni-shim also repeats the reasons of the services that it needs.
        if not any(problem.text in reason for problem in own):
            yield Problem("cni", reason)


def _mesh(answers: Answers) -> Iterator[Problem]:
    if answers.gossip is None:
        return
    if answers.gossip.collision:
        yield Problem("gossip", answers.gossip.collision)
    if answers.gossip.shared_address:
        yield Problem("gossip", answers.gossip.shared_address)
    for item in answers.gossip.quarantined[:_MAX_EACH]:
        yield Problem("gossip", f"document {item.topic} of {item.writer}: {item.reason}")


def _data_path(answers: Answers) -> Iterator[Problem]:
    if answers.router is None:
        return
    texts = [problem.text for problem in answers.router.problems]
    if answers.router.reason and answers.router.reason not in texts:
        yield Problem("router", answers.router.reason)
    for text in texts:
        yield Problem("router", text)


def _addresses(answers: Answers) -> Iterator[Problem]:
    if answers.ipam is None:
        return
    if answers.ipam.reason:
        yield Problem("ipam", answers.ipam.reason)
    for family in answers.ipam.families:
        for conflict in family.conflicts:
            yield Problem("ipam", conflict)
        if family.scarcity:
            yield Problem("ipam", family.scarcity)


def _policies(answers: Answers) -> Iterator[Problem]:
    if answers.npc is None:
        return
    if answers.npc.reason:
        yield Problem("npc", answers.npc.reason)
    if stale := stale_policies(answers.npc):
        yield Problem("npc", stale)
    for problem in answers.npc.problems[:_MAX_EACH]:
        yield Problem("npc", f"{problem.policy}: {'; '.join(problem.texts)}")


def _new_pods(answers: Answers) -> Iterator[str]:
    """The reasons why new pods get no network."""
    if answers.cni:
        yield from answers.cni.reasons
        if answers.cni.shortage:
            yield answers.cni.shortage


def _others(cluster: Cluster) -> Iterator[Problem]:
    names = {node.peer: node.name for node in cluster.nodes}
    away = {node.peer for node in cluster.nodes if not node.is_reachable}
    for node in cluster.nodes:
        if node.peer in away:
            yield Problem(node.name, UNREACHABLE)
    own = next((node for node in cluster.nodes if node.is_self), None)
    # The router knows the reasons for the paths of this node.
    known = set()
    for path in cluster.paths:
        if own and path.fault and path.peer not in away:
            known.add(frozenset((own.peer, path.peer)))
            yield Problem(names.get(path.peer, path.peer), f"path from {own.name}: {path.fault}")
    # Both ends publish most of them, one after the other.
    for ends, limits in _by_ends(cluster.limits).items():
        if ends in known:
            continue
        mtu = min(limit.mtu for limit in limits)
        extent = f"only packets up to {mtu} bytes" if mtu else "no packets"
        one, other = (node.name for node in cluster.nodes if node.peer in ends)
        yield Problem(other, f"the direct path to or from {one} carries {extent}")


def _by_ends(limits: Iterable[Limit]) -> Mapping[frozenset[str], list[Limit]]:
    found = defaultdict(list)
    for limit in limits:
        found[frozenset((limit.source, limit.destination))].append(limit)
    return found
