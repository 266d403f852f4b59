"""The elements of the sets in use. An event only changes the elements that it concerns.

For a moment two pods can have the same address. So each element is counted, and it stays until its
last pod has left.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import reduce
from operator import or_

from weave_model.prefix import Family, Prefix
from weave_npc.core.cluster.world import World
from weave_npc.core.enforcement.sets import (
    AskerSet,
    BlockSet,
    ExceptedSet,
    LookupSet,
    NamedSet,
    NameSet,
    NodeSet,
    OverlayBlockSet,
    PodBased,
    PodSet,
    PortElement,
    PortSet,
    RangeSet,
    ServiceSet,
    SetElement,
    Span,
)
from weave_npc.core.enforcement.table import Change, Element, Holds, SetContent, SetKind, Tagged
from weave_npc.core.names.lookups import Allowed, shortened
from weave_policy import spans
from weave_policy.facts import Labels, NamedPort, Node, Pod
from weave_policy.groups import GroupIndex, PodMasks, is_member
from weave_policy.networks import of_family
from weave_policy.policy import PodGroup, PortName
from weave_policy.selector import Selector

# The ports of the pods of one event or one `fill`, by the `id` of their tuple and by name.
_Ports = dict[int, dict[str, list[NamedPort]]]


class MemberSets:
    """The named sets in use. Each `move` returns the elements that it has added or removed."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._uses: Counter[NamedSet] = Counter()
        # A new set is empty until `fill`, so that its size can be asked first.
        self.unfilled: dict[NamedSet, None] = {}
        self._counts: dict[NamedSet, dict[SetElement, int]] = {}
        # The number of elements in all filled sets.
        self.size = 0
        # The sets that each set of the kernel has, and whether it was there at the last `take`.
        self.homes: dict[str, dict[NamedSet, None]] = {}
        self._was_there: dict[str, bool] = {}
        # Elements that came (True) or went since then.
        self._moved: defaultdict[NamedSet, dict[SetElement, bool]] = defaultdict(dict)
        # None: the sets about all pods.
        self._by_group: dict[PodGroup | None, set[PodBased]] = {}
        self._groups = GroupIndex()
        self._of_lookups: dict[NameSet | LookupSet, None] = {}
        self._of_nodes: dict[NodeSet, None] = {}

    @property
    def is_changing(self) -> bool:
        """Whether an element has moved since the last `take`."""
        return bool(self._moved)

    def size_of(self, named: NamedSet) -> int:
        """Returns the number of elements in a filled set."""
        return len(self._counts[named])

    def use(self, named: NamedSet) -> None:
        """Keeps a set up to date until it is released as often."""
        self._uses[named] += 1
        if self._uses[named] == 1:
            self.unfilled[named] = None

    def release(self, named: NamedSet) -> None:
        """Ends one use."""
        self._uses[named] -= 1
        if self._uses[named]:
            return
        del self._uses[named]
        if named in self.unfilled:
            del self.unfilled[named]
            return
        self._was_there.setdefault(named.home, True)
        del self.homes[named.home][named]
        if not self.homes[named.home]:
            del self.homes[named.home]
        counts = self._counts.pop(named)
        self.size -= len(counts)
        if named.is_tagged:
            self._note(named, counts, came=False)
        if isinstance(named, NameSet | LookupSet):
            del self._of_lookups[named]
        elif isinstance(named, NodeSet):
            del self._of_nodes[named]
        elif isinstance(named, PodBased):
            self._forget_groups(named)

    def fill(self) -> None:
        """Gives the new sets their elements."""
        new, self.unfilled = self.unfilled, {}
        masks, ports = masks_for(self._world, new), _Ports()
        for named in new:
            self._was_there.setdefault(named.home, named.home in self.homes)
            self.homes.setdefault(named.home, {})[named] = None
            counts = self._counts[named] = Counter(self._all_elements(named, masks, ports))
            self.size += len(counts)
            if self._was_there[named.home]:
                self._note(named, counts, came=True)
            if isinstance(named, NameSet | LookupSet):
                self._of_lookups[named] = None
            elif isinstance(named, NodeSet):
                self._of_nodes[named] = None
            elif isinstance(named, PodBased):
                self._follow_groups(named)

    def take(self) -> Change:
        """Returns what has happened to the kernel's sets since the last call."""
        self.fill()
        was_there, self._was_there = self._was_there, {}
        moved, self._moved = self._moved, defaultdict(dict)
        new = [home for home, was in was_there.items() if not was and home in self.homes]
        changed: dict[bool, defaultdict[str, list[Element]]]
        changed = {True: defaultdict(list), False: defaultdict(list)}
        for named, elements in moved.items():
            if named.home in self.homes and was_there.get(named.home, True):
                for came, found in changed.items():
                    if some := [each for each, is_new in elements.items() if is_new is came]:
                        found[named.home] += _in_kernel(named, some)
        return Change(
            new_sets=self.contents(each for home in new for each in self.homes[home]),
            new_elements={home: frozenset(each) for home, each in changed[True].items()},
            old_elements={home: frozenset(each) for home, each in changed[False].items()},
            old_sets=frozenset(h for h, was in was_there.items() if was and h not in self.homes),
        )

    def contents(self, wanted: Iterable[NamedSet] | None = None) -> dict[str, SetContent]:
        """Returns the kernel's sets with the elements of these sets in use, or of all."""
        homes: defaultdict[str, list[NamedSet]] = defaultdict(list)
        for named in self._counts if wanted is None else wanted:
            homes[named.home].append(named)
        return {
            home: SetContent(
                kind(listed[0]),
                frozenset(e for named in listed for e in _in_kernel(named, self._counts[named])),
            )
            for home, listed in homes.items()
        }

    def move(self, before: Pod | None, after: Pod | None) -> list[SetElement]:
        """Follows a pod."""
        had = self._having(before)
        is_alike = before and after and before.addresses and before.labels == after.labels
        has = had if is_alike else self._having(after)
        found, ports = list[SetElement](), _Ports()
        for named in had | has:
            left = [before] if before and named in had else []
            joined = [after] if after and named in has else []
            found += self._move_pods(named, left, joined, ports)
        return found

    def move_namespace(self, name: str, before: Labels | None) -> list[SetElement]:
        """Follows a namespace that had other labels, or was unknown."""
        pods, after = list(self._world.pods_in(name)), self._world.namespaces.get(name)
        sets = {each for each in self._counts if isinstance(each, PodBased)} if pods else ()
        concerned = [
            named
            for named in sets
            if any(_tells_apart(each.namespaces, before, after) for each in _groups_of(named))
        ]
        groups = {group for named in concerned for group in _groups_of(named)}
        old, new = (PodMasks(pods, {} if e is None else {name: e}, groups) for e in (before, after))
        found, ports = list[SetElement](), _Ports()
        for named in concerned:
            had, has = _mask_of(named, old), _mask_of(named, new)
            left, joined = had & ~has, has & ~had
            if isinstance(named, ExceptedSet):
                joined |= old.of(named.but) ^ new.of(named.but)
            found += self._move_pods(named, [*new.pods(left)], [*new.pods(joined)], ports)
        return found

    def move_node(self, before: Node | None, after: Node | None) -> list[SetElement]:
        """Follows a node."""
        return [
            element
            for named in self._of_nodes
            for element in self._exchange(named, *(_of_node(named, e) for e in (before, after)))
        ]

    def move_lookups(self) -> list[SetElement]:
        """Follows all changes of lookups. Call it before each `fill`."""
        changes = self._world.lookups.take_changes()
        found: list[SetElement] = []
        for named in self._of_lookups if changes else ():
            old, new = (_looked_up(named, each) for each in zip(*changes, strict=True))
            found += filter(self._counts[named].__contains__, self._exchange(named, old, new))
        return found

    def move_askers(self, before: Iterable[Prefix], after: Iterable[Prefix]) -> None:
        """Follows the pods whose answers are read."""
        for named in filter(self._counts.__contains__, map(AskerSet, Family)):
            self._exchange(named, _of_family(named, before), _of_family(named, after))

    def _move_pods(
        self, named: PodBased, left: list[Pod], joined: list[Pod], ports: _Ports
    ) -> list[SetElement]:
        old, new = (
            [e for pod in pods for e in _elements(named, pod, ports)] for pods in (left, joined)
        )
        if not isinstance(named, ExceptedSet):
            return self._exchange(named, old, new)
        # It depends on all pods at an address, so its elements are not counted.
        moved = {each for each in (*old, *new) if isinstance(each, Prefix)}
        had = [each for each in moved if each in self._counts[named]]
        return self._exchange(named, had, (e for e in moved if self._is_excepted(named, e)))

    def _is_excepted(self, named: ExceptedSet, address: Prefix) -> bool:
        pods, namespaces = self._world.pods_at(address), self._world.namespaces

        def is_in(groups: Iterable[PodGroup]) -> bool:
            return any(is_member(pod, group, namespaces) for group in groups for pod in pods)

        return not is_in(named.but) and is_in(named.groups)

    def _having(self, pod: Pod | None) -> set[PodBased]:
        """The sets with a group of the pod."""
        if pod is None or not pod.addresses:
            return set()
        found = set(self._by_group.get(None, ()))
        for group in self._groups.candidates(pod):
            sets = self._by_group[group]
            if not sets <= found and is_member(pod, group, self._world.namespaces):
                found |= sets
        return found

    def _follow_groups(self, named: PodBased) -> None:
        for group in named.groups or (None,):
            if group and group not in self._by_group:
                self._groups.add(group)
            self._by_group.setdefault(group, set()).add(named)

    def _forget_groups(self, named: PodBased) -> None:
        for group in dict.fromkeys(named.groups or (None,)):
            self._by_group[group].remove(named)
            if not self._by_group[group]:
                del self._by_group[group]
                if group:
                    self._groups.remove(group)

    def _exchange(
        self, named: NamedSet, old: Iterable[SetElement], new: Iterable[SetElement]
    ) -> list[SetElement]:
        counts, came, went = self._counts[named], [], []
        for element in new:
            counts[element] = count = counts.get(element, 0) + 1
            if count == 1:
                came.append(element)
        for element in old:
            counts[element] -= 1
            if not counts[element]:
                del counts[element]
                went.append(element)
        self.size += len(came) - len(went)
        self._note(named, came, came=True)
        self._note(named, went, came=False)
        return came + went

    def _note(self, named: NamedSet, elements: Collection[SetElement], *, came: bool) -> None:
        moved = self._moved[named] if elements else {}
        for element in elements:
            if moved.pop(element, came) is came:
                moved[element] = came

    def _all_elements(
        self, named: NamedSet, masks: PodMasks, ports: _Ports
    ) -> Iterable[SetElement]:
        match named:
            case PodSet() | PortSet():
                return _of_pods(named, masks, ports)
            case ExceptedSet():
                found = (each for each in _of_pods(named, masks, ports) if isinstance(each, Prefix))
                holders = self._world.pods_at
                return {e for e in found if len(holders(e)) == 1 or self._is_excepted(named, e)}
            case BlockSet(edges) | RangeSet(edges):
                return map(Span._make, spans.pairs(edges))
            case OverlayBlockSet(peers, family=family):
                edges = of_family(self._world.overlay.for_packets(peers), family)
                return map(Span._make, spans.pairs(edges))
            case ServiceSet(services):
                return services
            case NodeSet():
                return (e for node in self._world.nodes.values() for e in _of_node(named, node))
            case NameSet() | LookupSet():
                return _looked_up(named, self._world.lookups.allowed())
            case AskerSet():
                return _of_family(named, self._world.lookups.askers)


def masks_for(world: World, sets: Iterable[NamedSet]) -> PodMasks:
    """Prepares the questions about the pods of these sets."""
    listed = [each for each in sets if isinstance(each, PodBased)]
    groups = {group for named in listed for group in _groups_of(named)}
    return world.masks(groups, of_all_pods=not all(named.groups for named in listed))


def sizes(world: World, sets: Collection[NamedSet]) -> Mapping[NamedSet, int]:
    """Returns how many elements each set would have, about, without making them."""
    masks, found = masks_for(world, sets), dict.fromkeys(sets, 0)
    for named in sets:
        match named:
            case PodSet() | ExceptedSet():
                found[named] = _mask_of(named, masks).bit_count()
            case PortSet():
                mask = _mask_of(named, masks)
                found[named] = sum((mask & masks.with_port(e)).bit_count() for e in named.names)
            case OverlayBlockSet():
                found[named] = named.size
            case BlockSet(edges) | RangeSet(edges):
                found[named] = len(edges) // 2
            case ServiceSet(services):
                found[named] = len(services)
            case _:
                # Only administrators can name nodes and domains.
                pass
    return found


def kind(named: NamedSet) -> SetKind:
    """How a set is declared. Without addresses, its family says nothing."""
    match named:
        case LookupSet():
            return SetKind(Holds.LOOKUPS, named.family)
        case PodSet() | ExceptedSet() | NodeSet() | NameSet() | AskerSet():
            return SetKind(Holds.ADDRESSES, named.family, named.is_tagged)
        case PortSet():
            return SetKind(Holds.PORTS, named.family, named.is_tagged)
        case BlockSet() | OverlayBlockSet():
            return SetKind(Holds.BLOCKS, named.family)
        case RangeSet():
            return SetKind(Holds.RANGES, Family.IPV4)
        case ServiceSet():
            return SetKind(Holds.SERVICES, Family.IPV4, named.is_tagged)


def _in_kernel(named: NamedSet, elements: Iterable[SetElement]) -> Iterable[Element]:
    tag = named.tag
    return (Tagged(each, tag) for each in elements) if tag else elements


def _groups_of(named: PodBased) -> tuple[PodGroup, ...]:
    return named.groups + named.but if isinstance(named, ExceptedSet) else named.groups


def _tells_apart(namespaces: str | Selector, *labels: Labels | None) -> bool:
    if isinstance(namespaces, str):
        return False
    return len({each is not None and namespaces.matches(each) for each in labels}) > 1


def _mask_of(named: PodBased, masks: PodMasks) -> int:
    mask = masks.of(named.groups) if named.groups else masks.all
    if isinstance(named, ExceptedSet):
        return mask & ~masks.of(named.but)
    if isinstance(named, PortSet):
        return mask & reduce(or_, map(masks.with_port, named.names))
    return mask


def _of_pods(named: PodBased, masks: PodMasks, ports: _Ports) -> Iterator[SetElement]:
    return (
        each for pod in masks.pods(_mask_of(named, masks)) for each in _elements(named, pod, ports)
    )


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


def _of_node(named: NodeSet, node: Node | None) -> Iterator[SetElement]:
    if node is not None and any(each.matches(node.labels) for each in named.selectors):
        yield from (a for a in (*node.addresses, *node.overlay) if a.family is named.family)


def _elements(named: PodBased, pod: Pod, ports: _Ports) -> Iterable[SetElement]:
    """The elements of one pod in a set."""
    addresses = [each for each in pod.addresses if each.family is named.family]
    if not isinstance(named, PortSet):
        return addresses
    if (by_name := ports.get(id(pod.ports))) is None:
        by_name = ports[id(pod.ports)] = {}
        for port in pod.ports:
            by_name.setdefault(port.name, []).append(port)
    is_short = len(named.names) < len(by_name)
    return [
        PortElement(address, port.protocol, port.number)
        for name in ({each.name for each in named.names} if is_short else by_name)
        for port in by_name.get(name, ())
        if PortName(name) in named.names or PortName(name, port.protocol) in named.names
        for address in addresses
    ]
