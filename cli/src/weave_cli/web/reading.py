"""Reads the cluster from the answers of one node's services and from documents of the mesh."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave.router.v1 import documents_pb2
from weave_cli.diagnosis import egress
from weave_cli.sources.answers import Answers, paths_of
from weave_cli.web.model import Arc, Cluster, Limit, Node, Ring
from weave_cli.web.problems import Published, problems
from weave_model.prefix import Prefix

# Of a fraction of the range. A /24 in a /12 has 0.00024.
_DIGITS = 7


@dataclass(frozen=True, slots=True)
class Documents:
    """What the nodes publish in the mesh, by peer name."""

    paths: Mapping[str, documents_pb2.Paths] = field(default_factory=dict)
    # The number of pods.
    pods: Mapping[str, int] = field(default_factory=dict)
    problems: Mapping[str, Published] = field(default_factory=dict)


def read(answers: Answers, documents: Documents) -> Cluster:
    """The cluster. Parts are empty while their service has never answered."""
    gossip = answers.gossip or gossip_pb2.GetStatusResponse()
    nodes = _nodes(gossip, documents.pods)
    cluster = Cluster(
        nodes=nodes,
        links=_links(gossip, nodes),
        paths=paths_of(answers),
        limits=tuple(_limits(documents.paths, nodes)),
        rings=tuple(map(_ring, answers.ipam.families)) if answers.ipam else (),
        egress=tuple(map(_egress_text, egress.entries(answers))),
        silent=tuple(answers.problems),
    )
    return replace(cluster, problems=tuple(problems(answers, cluster, documents.problems)))


def _egress_text(entry: egress.Entry) -> str:
    ways = [
        f"leaves through {each.node} as {each.address}"
        if each.node
        else f"is refused: {each.reason}"
        for each in entry.gateways
        if not each.no_address
    ]
    return f"{entry.title} {', and '.join(ways) or 'has no address'}"


def _nodes(gossip: gossip_pb2.GetStatusResponse, pods: Mapping[str, int]) -> tuple[Node, ...]:
    found = (
        Node(
            peer=peer.name,
            name=peer.nickname or peer.name,
            is_self=peer.name == gossip.name,
            is_reachable=peer.reachable,
            address=next(iter(peer.underlay_addresses), ""),
            pods=pods.get(peer.name),
        )
        for peer in gossip.peers
    )
    return tuple(sorted(found, key=lambda node: (not node.is_self, *_in_order(node.name))))


def _in_order(name: str) -> tuple[str, int, str]:
    """Sorts n2 before n10."""
    stem = name.rstrip("0123456789")
    return stem, int(name[len(stem) :] or 0), name


def _links(
    gossip: gossip_pb2.GetStatusResponse, nodes: Sequence[Node]
) -> tuple[tuple[int, int], ...]:
    """Both ends of a link publish it, and a link needs both."""
    positions = {node.peer: position for position, node in enumerate(nodes)}
    seen = {
        (positions[peer.name], positions[link.peer])
        for peer in gossip.peers
        for link in peer.links
        if link.established and link.peer in positions
    }
    return tuple(
        sorted((one, other) for one, other in seen if one < other and (other, one) in seen)
    )


def _limits(paths: Mapping[str, documents_pb2.Paths], nodes: Sequence[Node]) -> Iterator[Limit]:
    """Only those between reachable nodes. A node that is gone has no path from anywhere, and a
    relay between two nodes behind NAT is normal."""
    reachable = {node.peer for node in nodes if node.is_reachable}
    for source in sorted(reachable & paths.keys()):
        for exception in paths[source].exceptions:
            destination = exception.peer.hex(":")
            if destination in reachable and not exception.nat_relay:
                yield Limit(source, destination, exception.mtu)


def _ring(family: ipam_pb2.GetStatusResponse.Family) -> Ring:
    whole = Prefix.parse(family.universe)
    arcs: list[Arc] = []
    end = -1
    for block in family.ring.blocks:
        prefix = Prefix.parse(block.prefix)
        start, size = (prefix.address - whole.address) / whole.size, prefix.size / whole.size
        if arcs and arcs[-1].owner == block.owner and end == prefix.address:
            arcs[-1] = replace(arcs[-1], size=round(arcs[-1].size + size, _DIGITS))
        else:
            arcs.append(Arc(block.owner, round(start, _DIGITS), round(size, _DIGITS)))
        end = prefix.end
    return Ring(family.universe, float(whole.size), tuple(arcs))
