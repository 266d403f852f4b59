"""The elements of sets that follow pods and nodes. An event only changes the
elements that it concerns.

For a moment two pods can have the same address. So each element is counted, and it stays until its
last pod has left.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping

from weave_model.prefix import Family, Prefix
from weave_npc.core.cluster.membership import Move
from weave_npc.core.cluster.world import World
from weave_npc.core.enforcement.rules import (
    AskerSet,
    BlockSet,
    LookupSet,
    NamedSet,
    NameSet,
    NodeSet,
    PodSet,
    PortElement,
    PortSet,
    ServiceSet,
    SetElement,
    set_name,
)
from weave_npc.core.enforcement.table import Holds, SetContent, SetKind
from weave_npc.core.facts import Node, Pod
from weave_npc.core.names.lookups import Allowed, shortened
from weave_npc.core.policies.policy import PodGroup

_PodBased = PodSet | PortSet


class MemberSets:
    """The named sets in use."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._uses: Counter[NamedSet] = Counter()
        self._counts: dict[NamedSet, Counter[SetElement]] = {}
        self._by_group: defaultdict[PodGroup | None, dict[_PodBased, None]] = defaultdict(dict)
        self._of_lookups: dict[NameSet | LookupSet, None] = {}

    def use(self, named: NamedSet) -> bool:
        """Keeps a set up to date until it is released as often. True: it is new."""
        self._uses[named] += 1
        if self._uses[named] > 1:
            return False
        if isinstance(named, PodSet | PortSet):
            self._by_group[named.group][named] = None
            if named.group is not None:
                self._world.keep(named.group)
        if isinstance(named, NameSet | LookupSet):
            self._of_lookups[named] = None
        self._counts[named] = Counter(self._all_elements(named))
        return True

    def release(self, named: NamedSet) -> bool:
        """Ends one use. True: it was the last one."""
        self._uses[named] -= 1
        if self._uses[named]:
            return False
        del self._uses[named], self._counts[named]
        if isinstance(named, NameSet | LookupSet):
            del self._of_lookups[named]
        if isinstance(named, PodSet | PortSet):
            del self._by_group[named.group][named]
            if not self._by_group[named.group]:
                del self._by_group[named.group]
            if named.group is not None:
                self._world.drop(named.group)
        return True

    def content(self, named: NamedSet) -> SetContent:
        """The desired contents of a set in use."""
        return SetContent(kind(named), frozenset(self._counts[named]))

    def contents(self) -> Mapping[str, SetContent]:
        """All sets in use, by name."""
        return {set_name(named): self.content(named) for named in self._uses}

    def move(self, move: Move) -> Iterator[tuple[NamedSet, SetElement, bool]]:
        """Follows a pod. Returns (set, element, whether it was added) for each changed element."""
        groups = [*move.left, *move.joined, *move.stayed, None]
        for group in groups:
            for named in self._by_group.get(group, ()):
                old = () if group in move.joined else _elements(named, move.before)
                new = () if group in move.left else _elements(named, move.after)
                yield from self._exchange(named, Counter(old), Counter(new))

    def move_node(
        self, before: Node | None, after: Node | None
    ) -> Iterator[tuple[NamedSet, SetElement, bool]]:
        """Follows a node, in the same form."""
        for named in [each for each in self._uses if isinstance(each, NodeSet)]:
            old, new = (Counter(_node_elements(named, node)) for node in (before, after))
            yield from self._exchange(named, old, new)

    def move_lookups(self) -> Iterator[tuple[NamedSet, SetElement, bool]]:
        """Follows all changes of lookups, in the same form. Call it before each `use`."""
        changes = self._world.lookups.take_changes()
        for named in self._of_lookups if changes else ():
            old, new = (Counter(_looked_up(named, each)) for each in zip(*changes, strict=True))
            yield from self._exchange(named, old, new)

    def move_askers(
        self, before: Iterable[Prefix], after: Iterable[Prefix]
    ) -> Iterator[tuple[NamedSet, SetElement, bool]]:
        """Follows the pods whose answers are read, in the same form."""
        for named in filter(self._uses.__contains__, map(AskerSet, Family)):
            old, new = (Counter(_of_family(named, each)) for each in (before, after))
            yield from self._exchange(named, old, new)

    def _exchange(
        self, named: NamedSet, old: Counter[SetElement], new: Counter[SetElement]
    ) -> Iterator[tuple[NamedSet, SetElement, bool]]:
        counts = self._counts[named]
        for element, count in (new - old).items():
            if not counts[element]:
                yield named, element, True
            counts[element] += count
        for element, count in (old - new).items():
            counts[element] -= count
            if not counts[element]:
                del counts[element]
                yield named, element, False

    def _all_elements(self, named: NamedSet) -> Iterator[SetElement]:
        match named:
            case PodSet(group) | PortSet(group):
                for pod in self._pods(group):
                    yield from _elements(named, pod)
            case BlockSet(networks):
                yield from networks.blocks
            case ServiceSet(services):
                yield from services
            case NodeSet():
                for node in self._world.nodes.values():
                    yield from _node_elements(named, node)
            case NameSet() | LookupSet():
                yield from _looked_up(named, self._world.lookups.allowed())
            case AskerSet():
                yield from _of_family(named, self._world.lookups.askers)

    def _pods(self, group: PodGroup | None) -> Iterable[Pod]:
        if group is None:
            return self._world.pods.values()
        return (self._world.pods[key] for key in self._world.members(group))


def kind(named: NamedSet) -> SetKind:
    """How a set is declared."""
    match named:
        case LookupSet():
            return SetKind(Holds.LOOKUPS, named.family)
        case PodSet() | NodeSet() | NameSet() | AskerSet():
            return SetKind(Holds.ADDRESSES, named.family)
        case PortSet():
            return SetKind(Holds.PORTS, named.family)
        case BlockSet():
            return SetKind(Holds.BLOCKS, named.family)
        case ServiceSet():
            # The kernel's sets of this kind have no addresses; the family says nothing.
            return SetKind(Holds.SERVICES, Family.IPV4)


def _of_family(named: AskerSet, addresses: Iterable[Prefix]) -> Iterator[SetElement]:
    return (each for each in addresses if each.family is named.family)


def _looked_up(named: NameSet | LookupSet, found: Iterable[Allowed | None]) -> Iterator[SetElement]:
    for each in found:
        if each is None or each.lookup.address.family is not named.family:
            continue
        lookup, is_open = each
        if isinstance(named, NameSet):
            if is_open and named.names.matches(lookup.name):
                yield lookup.address
        else:
            yield Allowed(shortened(lookup), is_open)


def _node_elements(named: NodeSet, node: Node | None) -> Iterator[SetElement]:
    if node is not None and named.selector.matches(node.labels):
        yield from (a for a in (*node.addresses, *node.overlay) if a.family is named.family)


def _elements(named: _PodBased, pod: Pod | None) -> Iterator[SetElement]:
    """The elements of one pod in a set."""
    for address in pod.addresses if pod is not None else ():
        if address.family is not named.family:
            continue
        if isinstance(named, PodSet):
            yield address
            continue
        for port in pod.ports if pod is not None else ():
            if port.name == named.name and named.protocol in (None, port.protocol):
                yield PortElement(address, port.protocol, port.number)
