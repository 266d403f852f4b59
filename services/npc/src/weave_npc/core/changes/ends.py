"""The ends of connections: pods, nodes, and addresses outside the cluster.

A set of ends is an integer with one bit for each. So thousands of pods are compared in one step.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import reduce
from operator import or_
from typing import NamedTuple

from weave_model.prefix import Family, Prefix
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.regions import blocks_text, free_address, regions
from weave_policy.facts import NamedPort, Pod, PodKey
from weave_policy.groups import PodMasks
from weave_policy.policy import Names, Networks, Nodes, Peer, PodGroup, pod_groups

# RFC 5737 and RFC 3849: no host has these.
OUTSIDE = {Family.IPV4: Prefix.parse("198.51.100.1"), Family.IPV6: Prefix.parse("2001:db8::1")}
_NAMED_DOMAINS = 5
_NAMED_PODS = 2
_REST = "outside"


class End(NamedTuple):
    """One end, with an address of each family that it has."""

    name: str
    addresses: Mapping[Family, Prefix]
    pod: Pod | None = None
    # The name of the node, for the node itself.
    node: str = ""
    # For addresses outside: the whole blocks, without the addresses of pods and nodes.
    blocks: tuple[Prefix, ...] = ()
    # For a node: the sources of its packets to pods.
    overlay: tuple[Prefix, ...] = ()
    # The addresses of the blocks that a pod gets for this name. A wildcard stands for the names
    # that no other end has.
    domain: str = ""
    # For blocks without a domain: the names that have ends of their own.
    other_domains: tuple[str, ...] = ()

    def address(self, family: Family, *, is_source: bool) -> Prefix:
        """The address that packets have at this end."""
        sources = (each for each in self.overlay if is_source and each.family is family)
        return next(sources, self.addresses[family])


class Ends:
    """All ends of a cluster, as far as some address blocks tell them apart."""

    def __init__(self, worlds: Sequence[World]) -> None:
        """`worlds` have the same pods and nodes. Each group must be in one of their policies."""
        self._worlds = worlds
        self._known: dict[Hashable, int] = {}
        self.listed: list[End] = []
        self._bits: dict[PodKey, int] = {}
        # The ends that each name of a rule means.
        self._named: defaultdict[str, int] = defaultdict(int)
        self._on_node: defaultdict[str, int] = defaultdict(int)
        for pod in worlds[0].pods.values():
            if pod.addresses:
                bit = self._bits[pod.key] = 1 << len(self.listed)
                self._on_node[pod.node] |= bit
                self.listed.append(End(str(pod.key), _by_family(pod.addresses), pod))
        self.pods = (1 << len(self.listed)) - 1
        groups = [g for world in worlds for p in world.policies.values() for g in pod_groups(p)]
        pods = [end.pod for end in self.listed if end.pod]
        self._masks = PodMasks(pods, worlds[0].namespaces, groups)
        for node in worlds[0].nodes.values():
            if node.addresses:
                self._on_node[node.name] |= 1 << len(self.listed)
                addresses = _by_family((*node.addresses, *node.overlay))
                self.listed.append(End(node.name, addresses, node=node.name, overlay=node.overlay))

    def tell_apart_outside(self, peers: Collection[Peer]) -> None:
        """Adds the addresses that no pod or node has. There is one end for all that
        are in the same networks, and one more for each domain name."""
        networks = [each for each in peers if isinstance(each, Networks)]
        domains = tuple(sorted({n for p in peers if isinstance(p, Names) for n in p.patterns}))
        taken = {address for each in self.listed for address in each.addresses.values()}
        taken.update(address for each in self.listed for address in each.overlay)
        for end in _outside(networks, taken):
            self.listed.append(end._replace(other_domains=domains))
            for domain in domains:
                for pattern in _patterns_of(domain):
                    self._named[pattern] |= 1 << len(self.listed)
                name = domain if end.name == _REST else f"{domain} in {end.name}"
                self.listed.append(end._replace(name=name, domain=domain))
        self._known.clear()

    @property
    def others(self) -> int:
        """The ends that are not pods. No policy selects them."""
        return (1 << len(self.listed)) - 1 & ~self.pods

    def pod_bits(self) -> Iterator[tuple[Pod, int]]:
        """All pods, each as a set of one end."""
        return ((end.pod, 1 << number) for number, end in enumerate(self.listed) if end.pod)

    def having(self, family: Family) -> int:
        """The ends with an address of a family."""
        if family not in self._known:
            self._known[family] = _where(family in end.addresses for end in self.listed)
        return self._known[family]

    def matching(self, peer: Peer, family: Family, *, is_source: bool = False) -> int:
        """The ends that a peer of a rule means."""
        key = peer, family, is_source and isinstance(peer, Networks)
        if key not in self._known:
            self._known[key] = self._matching(peer, family, is_source=is_source)
        return self._known[key]

    def naming(self, port: NamedPort) -> int:
        """The pods that have a port with this name."""
        if port not in self._known:
            answers = (end.pod is not None and port in end.pod.ports for end in self.listed)
            self._known[port] = _where(answers)
        return self._known[port]

    def _matching(self, peer: Peer, family: Family, *, is_source: bool) -> int:
        match peer:
            case PodGroup():
                return self._masks.of([peer])
            case Networks():
                return _where(
                    family in end.addresses
                    and self._worlds[0].overlay.matches(
                        peer, end.address(family, is_source=is_source)
                    )
                    for end in self.listed
                )
            case Names(patterns):
                return reduce(or_, (self._named.get(each, 0) for each in patterns), 0)
            case Nodes(selector):
                nodes = self._worlds[0].nodes
                return _where(
                    bool(end.node) and selector.matches(nodes[end.node].labels)
                    for end in self.listed
                )

    def exempt_peers(self, end: End, *, is_source: bool = False) -> int:
        """Returns the ends whose traffic with this one bypasses policies.

        A pod always reaches itself. A pod and its node also reach each other, but with
        `strict_node_egress` policies judge the connections from the pod to the node.
        """
        if self._worlds[0].strict_node_egress and is_source is (end.pod is not None):
            return self._bits[end.pod.key] if end.pod else 0
        if end.pod is not None:
            own_node = self._on_node[end.pod.node] & ~self.pods
            return self._bits[end.pod.key] | own_node
        return self._on_node[end.node] if end.node else 0

    def of(self, mask: int) -> Iterator[End]:
        """The ends of a set."""
        while mask:
            lowest = mask & -mask
            yield self.listed[lowest.bit_length() - 1]
            mask ^= lowest


def _where(answers: Iterable[bool]) -> int:
    return sum(1 << number for number, answer in enumerate(answers) if answer)


def ends_text(ends: Collection[End]) -> str:
    """`shop/web-1`, `12 pods of shop (web-1, web-2, ...), outside`."""
    pods = sorted(end.pod.key for end in ends if end.pod)
    nodes = sorted(end.node for end in ends if end.node)
    parts = [_pods_text(pods)] if pods else []
    if nodes:
        parts.append(f"node {nodes[0]}" if len(nodes) == 1 else f"{len(nodes)} nodes")
    return ", ".join([*parts, *_outside_texts(ends)])


def _outside_texts(ends: Collection[End]) -> Iterator[str]:
    """`example.org`, or `outside (except example.org)`."""
    domains: defaultdict[tuple[Prefix, ...], dict[str, str]] = defaultdict(dict)
    for end in (each for each in ends if each.domain):
        domains[end.blocks][end.domain] = end.name
    for end in (each for each in ends if each.blocks and not each.domain):
        included = domains.pop(end.blocks, {})
        missing = [each for each in end.other_domains if each not in included]
        yield f"{end.name} (except {_few(missing)})" if missing else end.name
    if domains:
        yield _few([name for each in domains.values() for name in each.values()])


def _few(names: Sequence[str]) -> str:
    more = len(names) - _NAMED_DOMAINS
    return ", ".join(names[:_NAMED_DOMAINS]) + (f" and {more} more" if more > 0 else "")


def _patterns_of(domain: str) -> set[str]:
    """All that a rule can list to mean this name."""
    labels = domain.split(".")
    return {domain, *(".".join(["*", *labels[at:]]) for at in range(1, len(labels)))}


def _pods_text(pods: Sequence[PodKey]) -> str:
    if len(pods) <= _NAMED_PODS:
        return ", ".join(map(str, pods))
    namespaces = {pod.namespace for pod in pods}
    if len(namespaces) == 1:
        names = ", ".join(pod.name for pod in pods[:_NAMED_PODS])
        return f"{len(pods)} pods of {pods[0].namespace} ({names}, ...)"
    names = ", ".join(map(str, pods[:_NAMED_PODS]))
    return f"{len(pods)} pods of {len(namespaces)} namespaces ({names}, ...)"


def _by_family(addresses: Iterable[Prefix]) -> dict[Family, Prefix]:
    """The first address of each family."""
    found: dict[Family, Prefix] = {}
    for address in addresses:
        found.setdefault(address.family, address)
    return found


def _outside(networks: Collection[Networks], taken: Collection[Prefix]) -> Iterator[End]:
    """One end for all addresses that the same networks have."""
    rest: dict[Family, Prefix] = {}
    blocks_of_rest: list[Prefix] = []
    for family in Family:
        for blocks in regions(networks, family):
            if any(block.contains(OUTSIDE[family]) for block in blocks):
                rest[family] = OUTSIDE[family]
                blocks_of_rest += blocks
            elif free := free_address(blocks, taken):
                yield End(blocks_text(blocks), {family: free}, blocks=tuple(blocks))
    yield End(_REST, rest, blocks=tuple(blocks_of_rest))
