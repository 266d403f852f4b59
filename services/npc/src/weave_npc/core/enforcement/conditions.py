"""Turns one rule of a policy into the conditions of the kernel's rules.

All peers of a kind make one condition, and so do the ports. So a rule of any size becomes a few
rules of the kernel, and its sets grow with the sum of its peers and ports.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import product

from weave_model import groups
from weave_model.prefix import Family
from weave_npc.core.cluster.world import World
from weave_npc.core.enforcement.rules import (
    AddressBetween,
    AddressIn,
    Condition,
    End,
    PortAmong,
    PortIn,
    PortIs,
    ServiceIn,
)
from weave_npc.core.enforcement.sets import (
    BlockSet,
    ExceptedSet,
    NameSet,
    NodeSet,
    OverlayBlockSet,
    PodSet,
    PortSet,
    RangeSet,
    Service,
    ServiceSet,
)
from weave_policy import spans
from weave_policy.facts import Protocol
from weave_policy.networks import Networks, of_family
from weave_policy.policy import (
    ALL_PODS,
    Action,
    Direction,
    Names,
    Nodes,
    Peer,
    PodGroup,
    PortName,
    PortRange,
    Rule,
)
from weave_policy.selector import EVERYTHING
from weave_policy.spans import Edges

# A set of spans cannot be tagged, and costs the kernel more than so many comparisons.
_COMPARED_SPANS = 4
_FEW_NODES = 16
_FAR_END = {Direction.INGRESS: End.SOURCE, Direction.EGRESS: End.DESTINATION}
_GROUPS = Networks((*groups.RANGES.values(), *groups.BROADCASTS))

# All conditions of one of the tuples must hold.
Choices = Sequence[tuple[Condition, ...]]


@dataclass(frozen=True, slots=True)
class Conditions:
    """Translates rules for one direction of pods that have addresses of these families."""

    world: World
    direction: Direction
    families: tuple[Family, ...]

    def of(self, rule: Rule, subject: PodGroup | None) -> Choices:
        """Returns where a rule matches. Without a subject, its policy may select any pod."""
        # The port comes first, because a comparison is cheaper than a search in a set.
        numbered = self._numbered(rule)
        found = (
            [(*a, *b) for a, b in product(numbered, self._peers(rule.peers))] if numbered else []
        )
        if names := frozenset(each for each in rule.ports or () if isinstance(each, PortName)):
            found += self._named(rule.peers, names, subject)
            if rule.action is Action.DENY and self.direction is Direction.EGRESS:
                # Any member of a multicast group could have given any port that name.
                any_port = replace(_for_any_pod(rule), ports=(PortRange(Protocol.UDP),))
                found += self._where(self._spans(_GROUPS.edges), any_port, subject)
        return found

    def if_unknown(self, rule: Rule, subject: PodGroup | None) -> Choices:
        """Returns where a rule might match an unknown pod, although `of` does not hold."""
        widened = _for_any_pod(rule)
        if self.direction is Direction.EGRESS and _has_names(rule):
            widened = replace(widened, ports=tuple(map(PortRange, Protocol)))
        return self._where(self.unknown(), widened, subject) if widened != rule else ()

    def unknown(self) -> Choices:
        """Returns where any pod could have the address at the other end."""
        end = _FAR_END[self.direction]
        return [
            (
                inside,
                AddressIn(end, PodSet((ALL_PODS,), inside.family), is_negated=True),
                AddressIn(end, NodeSet((EVERYTHING,), inside.family), is_negated=True),
            )
            for (inside,) in self._spans(self.world.pod_space.edges)
        ]

    def _where(self, firsts: Choices, rule: Rule, subject: PodGroup | None) -> Choices:
        """Each of `firsts` begins with an address."""
        return [
            (*first, *rest)
            for family in self.families
            for rest in replace(self, families=(family,)).of(rule, subject)
            for first in firsts
            if isinstance(first[0], AddressIn | AddressBetween) and first[0].family is family
        ]

    def _numbered(self, rule: Rule) -> Choices:
        if rule.ports is None:
            return [()]
        return [(each,) for each in ports(e for e in rule.ports if isinstance(e, PortRange))]

    def _peers(self, peers: Sequence[Peer] | None) -> Choices:
        if peers is None:
            return [()]
        pods = tuple(each for each in peers if isinstance(each, PodGroup))
        nodes = tuple(each.selector for each in peers if isinstance(each, Nodes))
        names = [name for each in peers if isinstance(each, Names) for name in each.patterns]
        sets: list[NodeSet | NameSet] = []
        for family in self.families:
            sets += [NodeSet(nodes, family)] if nodes else []
            sets += [NameSet(Names.of(names), family)] if names else []
        found = [*self._pods(pods), *((AddressIn(_FAR_END[self.direction], e),) for e in sets)]
        if blocks := tuple(each for each in peers if isinstance(each, Networks)):
            found += self._blocks(blocks)
        return found

    def _blocks(self, blocks: tuple[Networks, ...]) -> Choices:
        overlay, found = self.world.overlay, list[tuple[Condition, ...]]()
        if (nodes := overlay.concerned(blocks)) <= _FEW_NODES:
            return self._spans(overlay.for_packets(blocks))
        for family in self.families:
            if size := sum(len(of_family(each.edges, family)) // 2 for each in blocks):
                named = OverlayBlockSet(blocks, overlay.digest, size + nodes, family)
                found.append((AddressIn(_FAR_END[self.direction], named),))
        return found

    def _pods(self, pods: tuple[PodGroup, ...]) -> Iterator[tuple[Condition, ...]]:
        """A selector such as "all but this tenant" shares the set of all, and lists the rest."""
        end, wide = _FAR_END[self.direction], dict.fromkeys(map(_widened, pods))
        for family in self.families if pods else ():
            among = AddressIn(end, PodSet(tuple(wide), family))
            if wide.keys() <= set(pods):
                yield (among,)
            else:
                yield among, AddressIn(end, ExceptedSet(tuple(wide), pods, family), is_negated=True)

    def _spans(self, edges: Edges) -> list[tuple[AddressIn | AddressBetween]]:
        end, found = _FAR_END[self.direction], list[AddressIn | AddressBetween]()
        for family in self.families:
            if len(own := of_family(edges, family)) > 2 * _COMPARED_SPANS:
                found.append(AddressIn(end, BlockSet(own, family)))
            else:
                found += (AddressBetween(end, family, a, b - 1) for a, b in spans.pairs(own))
        return [(each,) for each in found]

    def _named(
        self, peers: Sequence[Peer] | None, names: frozenset[PortName], subject: PodGroup | None
    ) -> Iterator[tuple[Condition, ...]]:
        """Destinations define a named port. For ingress they are the pods of the policy."""
        is_ingress = self.direction is Direction.INGRESS
        owners = (subject,) if is_ingress and subject else ()
        has_copies = is_ingress and any(each.protocol in (None, Protocol.UDP) for each in names)
        if not is_ingress and peers is not None:
            # The set of a group's ports says already that the destination is in the group.
            if pods := tuple(each for each in peers if isinstance(each, PodGroup)):
                yield from ((PortIn(PortSet(pods, names, family)),) for family in self.families)
            peers = [each for each in peers if not isinstance(each, PodGroup)]
        for family in self.families:
            named = PortSet(owners, names, family)
            for peer in replace(self, families=(family,))._peers(peers):  # noqa: SLF001 - own class
                yield (*peer, PortIn(named))
                if has_copies:
                    yield (*peer, PortIn(named, is_copy=True))


def ports(ranges: Iterable[PortRange]) -> list[Condition]:
    """Returns conditions of which one must hold. All single ports make one of them."""
    single: set[Service] = set()
    wide: dict[Protocol, list[tuple[int, int]]] = {}
    for each in ranges:
        if each.is_single:
            single.add(Service(each.protocol, each.first))
        else:
            wide.setdefault(each.protocol, []).append((each.first, each.last + 1))
    found: list[Condition] = []
    if len(single) > 1:
        found.append(ServiceIn(ServiceSet(frozenset(single))))
    else:
        found += (PortIs(protocol, port, port) for protocol, port in single)
    for protocol, listed in sorted(wide.items()):
        if len(edges := spans.joined(listed)) > 2 * _COMPARED_SPANS:
            found.append(PortAmong(protocol, RangeSet(edges)))
        else:
            found += (PortIs(protocol, start, end - 1) for start, end in spans.pairs(edges))
    return found


def _widened(group: PodGroup) -> PodGroup:
    namespaces = group.namespaces
    wide = namespaces if isinstance(namespaces, str) else namespaces.widened(), group.pods.widened()
    return group if wide == (namespaces, group.pods) else PodGroup(*wide)


def _for_any_pod(rule: Rule) -> Rule:
    """The rule without what its peers ask of a pod."""
    selects = any(isinstance(peer, PodGroup) for peer in rule.peers or ())
    return replace(rule, peers=None) if selects else rule


def _has_names(rule: Rule) -> bool:
    return any(isinstance(each, PortName) for each in rule.ports or ())
