"""Computes the operations that turn the found state into the desired one, in an order that does not
interrupt traffic.

Additions come before removals, and each object comes after those it needs. A route needs its device
and its source address. A packet in the tunnel needs its set element before its route. Removals run
in the reverse order.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import TypeVar

from weave_router.core import naming
from weave_router.core.state import (
    Element,
    FdbEntry,
    KernelObject,
    KernelState,
    Link,
    LinkKind,
    Neighbour,
    Route,
    RouteKind,
    Vxlan,
)

# A text names this many elements and counts the rest.
MAX_LISTED = 8

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Add:
    """Creates a missing object. Fails if a foreign object is in its place."""

    what: KernelObject

    def __str__(self) -> str:
        return f"{self.what} was missing"


@dataclass(frozen=True, slots=True)
class Change:
    """Corrects the properties of an object of the router."""

    found: KernelObject
    what: KernelObject

    def __str__(self) -> str:
        if self.found == self.what:
            return f"{self.what} was in the wrong place"
        return f"{self.what} was wrong ({_difference(self.found, self.what)})"


@dataclass(frozen=True, slots=True)
class Remove:
    """Removes an object of the router. Succeeds if the object is already gone."""

    what: KernelObject

    def __str__(self) -> str:
        return f"{self.what} was not expected"


@dataclass(frozen=True, slots=True)
class LoadRuleset:
    """Replaces the table's rules by `body` in one transaction. The elements of sets stay."""

    body: str

    def __str__(self) -> str:
        return "table inet weave was missing or changed"


@dataclass(frozen=True, slots=True)
class UpdateSets:
    """Changes elements of the table's sets in one transaction."""

    removed: Mapping[str, frozenset[Element]] = field(default_factory=dict)
    added: Mapping[str, frozenset[Element]] = field(default_factory=dict)

    def __str__(self) -> str:
        parts = [
            f"set {name} {words} {listed(elements)}"
            for changes, words in ((self.added, "lacked"), (self.removed, "had unexpected"))
            for name, elements in sorted(changes.items())
        ]
        return "; ".join(parts)


Operation = Add | Change | Remove | LoadRuleset | UpdateSets

# The order of additions. Policy rules come after the routes of the table they lead to.
_KINDS = (
    "links",
    "intruders",
    "sysctls",
    "addresses",
    "neighbours",
    "fdb",
    "routes",
    "rules",
    "accepts",
)


def diff(desired: KernelState, found: KernelState) -> list[Operation]:
    """The operations in order. Empty if, and only if, the found state is the desired one.

    There are three exceptions. Only an attach creates pod links, so a missing one is not created.
    The former value of a sysctl is unknown, so none is restored. Objects in flux are not compared.
    """
    if found.in_flux:
        certain = (route for route in desired.routes if route.key not in found.in_flux)
        desired = replace(desired, routes=frozenset(certain))
    operations = _replaced_links(desired, found)
    found = _without_links(found, {str(link.key) for link in _objects(operations)})
    flushed = _flushed_neighbours(desired, found)
    found = replace(found, neighbours=found.neighbours - flushed)
    added: dict[str, list[Operation]] = {}
    removed: dict[str, list[Operation]] = {}
    for kind in _KINDS:
        added[kind], removed[kind] = _compare(getattr(desired, kind), getattr(found, kind))
    added["links"] = [operation for operation in added["links"] if not _makes_pod_link(operation)]
    removed["sysctls"] = []
    operations += removed["intruders"]
    restored, added["neighbours"] = _split(
        added["neighbours"], lambda each: isinstance(each, Add) and each.what in flushed
    )
    # Packets are lost until these are back, so they do not wait for the rules.
    operations += added["links"] + restored
    # A device may accept an address only after a sysctl is set.
    operations += _in_switch_order(added["sysctls"]) + added["addresses"]
    if desired.ruleset and desired.ruleset != found.ruleset:
        operations.append(LoadRuleset(desired.ruleset))
    additions, removals = _compare_sets(desired, found)
    if additions:
        operations.append(additions)
    inside, others = _split(added["routes"], _leads_inside)
    # A forwarding entry may lead into WireGuard by such a route.
    operations += inside + added["neighbours"] + added["fdb"] + _in_route_order(others)
    operations += added["rules"] + added["accepts"] + removed["accepts"]
    operations += [Change(a, a) for a in sorted(desired.accepts & found.misplaced, key=str)]
    operations += removed["rules"] + removed["routes"]
    if removals:
        operations.append(removals)
    operations += removed["fdb"] + removed["neighbours"] + removed["addresses"] + removed["links"]
    return operations


def outcome(
    desired: KernelState, found: KernelState, operations: Iterable[Operation]
) -> KernelState | None:
    """What the kernel holds after it has taken all operations of `diff`. None: only a new read
    tells, because a change of a device, address or rule can have side effects."""
    if found.in_flux or not all(map(_is_simple, operations)):
        return None
    return replace(
        found,
        routes=desired.routes,
        neighbours=desired.neighbours,
        fdb=desired.fdb,
        sets={**found.sets, **desired.sets},
    )


def _is_simple(operation: Operation) -> bool:
    if isinstance(operation, Add | Change | Remove):
        return isinstance(operation.what, Route | Neighbour | FdbEntry)
    return isinstance(operation, UpdateSets)


def listed(elements: Iterable[Element]) -> str:
    """Some of the elements as text."""
    texts = sorted(map(str, elements))
    rest = len(texts) - MAX_LISTED
    return ", ".join(texts[:MAX_LISTED]) + (f" and {rest} more" if rest > 0 else "")


def _compare(
    desired: Iterable[KernelObject], found: Iterable[KernelObject]
) -> tuple[list[Operation], list[Operation]]:
    wanted, have = frozenset(desired), frozenset(found)
    missing, unexpected = _differences(wanted, have)
    by_key = {item.key: item for item in unexpected}
    additions: list[Operation] = []
    for item in sorted(missing, key=str):
        other = by_key.get(item.key)
        additions.append(Add(item) if other is None else Change(other, item))
    keys = {item.key for item in wanted} if unexpected else ()
    extra = sorted((item for item in unexpected if item.key not in keys), key=str)
    return additions, [Remove(item) for item in extra]


def _differences(wanted: frozenset[T], have: frozenset[T]) -> tuple[frozenset[T], frozenset[T]]:
    """The missing and the unexpected objects."""
    missing = wanted - have
    has_more = len(have) > len(wanted) - len(missing)
    return missing, have - wanted if has_more else frozenset()


def _compare_sets(
    desired: KernelState, found: KernelState
) -> tuple[UpdateSets | None, UpdateSets | None]:
    """Additions and removals as two transactions, so that removals can wait for the routes.

    An addition can overlap a removal, for example when a block was split. Then both are in the
    first transaction, because intervals must not overlap.
    """
    added: dict[str, frozenset[Element]] = {}
    removed: dict[str, frozenset[Element]] = {}
    together: dict[str, frozenset[Element]] = {}
    for name in desired.sets:
        have = found.sets.get(name, frozenset())
        more, less = _differences(desired.sets[name], have)
        if more:
            added[name] = more
            if less and not name.startswith("bindings"):
                together[name] = less
                continue
        if less:
            removed[name] = less
    first = UpdateSets(removed=together, added=added) if added else None
    second = UpdateSets(removed=removed) if removed else None
    return first, second


def _replaced_links(desired: KernelState, found: KernelState) -> list[Operation]:
    """Removals of devices that must be created again, since the kernel cannot correct them."""
    wanted = {link.name: link for link in desired.links}
    return [
        Remove(link)
        for link in sorted(found.links, key=str)
        if link.name in wanted and link.fixed_properties != wanted[link.name].fixed_properties
    ]


def _without_links(found: KernelState, names: set[str]) -> KernelState:
    """The state after the removal of devices. The kernel removes everything on them, too."""
    if not names:
        return found
    return replace(
        found,
        links=frozenset(x for x in found.links if x.name not in names),
        addresses=frozenset(x for x in found.addresses if x.link not in names),
        routes=frozenset(x for x in found.routes if x.link not in names),
        neighbours=frozenset(x for x in found.neighbours if x.link not in names),
        fdb=frozenset(x for x in found.fdb if x.link not in names),
    )


def _flushed_neighbours(desired: KernelState, found: KernelState) -> frozenset[Neighbour]:
    """When the ARP setting of a device changes, the kernel drops all its neighbours, even
    permanent ones."""
    wanted = {link.name: link.arp for link in desired.links}
    switched = {x.name for x in found.links if x.arp != wanted.get(x.name, x.arp)}
    return frozenset(x for x in found.neighbours if x.link in switched) if switched else frozenset()


def _split(
    operations: Iterable[Operation], matches: Callable[[Operation], bool]
) -> tuple[list[Operation], list[Operation]]:
    listed = list(operations)
    return [o for o in listed if matches(o)], [o for o in listed if not matches(o)]


def _leads_inside(operation: Operation) -> bool:
    link = getattr(getattr(operation, "what", None), "link", "")
    return naming.wireguard_round(link) is not None


def _objects(operations: Iterable[Operation]) -> Iterable[KernelObject]:
    return (x.what for x in operations if isinstance(x, Add | Change | Remove))


def _makes_pod_link(operation: Operation) -> bool:
    return (
        isinstance(operation, Add)
        and isinstance(operation.what, Link)
        and operation.what.kind is LinkKind.VETH
    )


def _in_switch_order(operations: list[Operation]) -> list[Operation]:
    """Puts the sysctls for router advertisements first. When forwarding is enabled, the kernel
    drops the routes that it learned from advertisements."""
    return sorted(operations, key=lambda operation: "accept_ra" not in str(operation))


def _in_route_order(operations: list[Operation]) -> list[Operation]:
    """Puts unicast routes first. If the universe became unreachable first,
    packets would be lost."""

    def is_block(operation: Operation) -> bool:
        what = getattr(operation, "what", None)
        return isinstance(what, Route) and (what.takes_rest or what.kind is RouteKind.THROW)

    return sorted(operations, key=is_block)


def _difference(found: KernelObject | Vxlan, desired: KernelObject | Vxlan) -> str:
    parts = []
    for name in getattr(type(desired), "__slots__", ()):
        have, wanted = getattr(found, name), getattr(desired, name)
        if have == wanted:
            continue
        if isinstance(have, Vxlan) and isinstance(wanted, Vxlan):
            parts.append(_difference(have, wanted))
        else:
            parts.append(f"{name} {_show(have)} instead of {_show(wanted)}")
    return ", ".join(parts)


def _show(value: object) -> str:
    if isinstance(value, enum.Enum):
        return value.name.lower()
    if value is None or value == "":
        return "none"
    return value.hex(":") if isinstance(value, bytes) else str(value)
