"""The parts of the table for each pod of this node: its chains, and elements of the fixed sets."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from weave_model.prefix import Family, Prefix, format_address
from weave_npc.core.enforcement.compiler import JUDGED, STAGED
from weave_npc.core.enforcement.rules import ACCEPT, Chain, Rule, goto, jump
from weave_npc.core.enforcement.table import Element, Holds, Led, Pair, SetKind
from weave_npc.core.names.lookups import Asker
from weave_policy.facts import PodKey
from weave_policy.policy import Direction

# Addresses of local pods: as destination, as source, and as source of packets to this node.
TO, FROM, TO_NODE = "to", "from", "to-node"
# A pod's address twice: packets that it sends to itself through a Service.
SELF = "self"
# Addresses of local pods that a policy selects.
SELECTED = "selected"
# The sets with the addresses of `Protected`.
_PROTECTED = {side: f"protected-{side}" for side in (TO, FROM, TO_NODE)}
_HOLDS = {SELF: Holds.PAIRS} | dict.fromkeys((SELECTED, *_PROTECTED.values()), Holds.ADDRESSES)
FIXED_SETS = {
    f"{name}{family}": SetKind(_HOLDS.get(name, Holds.CHAINS), family)
    for name in (TO, FROM, TO_NODE, *_HOLDS)
    for family in Family
}
# The addresses of local pods that policies restrict, by TO, FROM and TO_NODE. No value is empty.
Protected = Mapping[str, set[Prefix]]


class Profile(NamedTuple):
    """The first chain of each direction for a local pod. An expected pod has no address yet."""

    addresses: tuple[Prefix, ...]
    ingress: str
    egress: str
    is_selected: bool
    judges_own_node: bool
    # Directions in which staged policies watch new connections.
    staged: frozenset[Direction]
    # None: its DNS answers are not read.
    asker: Asker | None = None
    # Directions in which a policy may forbid something.
    restricted: frozenset[Direction] = frozenset()


def protected_set(side: str, family: Family) -> str:
    """The name of the set with one side of `Protected`."""
    return f"{_PROTECTED[side]}{family}"


def protected(profiles: Iterable[Profile]) -> Protected:
    """What must stay closed while the policies are not in the kernel."""
    found: defaultdict[str, set[Prefix]] = defaultdict(set)
    for profile in profiles:
        for direction in profile.restricted if profile.addresses else ():
            found[TO if direction is Direction.INGRESS else FROM].update(profile.addresses)
            if direction is Direction.EGRESS and profile.judges_own_node:
                found[TO_NODE].update(profile.addresses)
    return dict(found)


def pod_chains(profiles: dict[PodKey, Profile]) -> dict[str, Chain]:
    """The chains of local pods, which lead on to those of their profiles."""
    chains: dict[str, Chain] = {}
    for profile in profiles.values():
        if not profile.addresses:
            continue
        ingress, egress = (Rule((), goto(each)) for each in (profile.ingress, profile.egress))
        judged = {direction: Rule((), jump(chain)) for direction, chain in JUDGED.items()}
        for name, direction, last in (
            (TO, Direction.INGRESS, ingress),
            (FROM, Direction.EGRESS, egress),
        ):
            first = (Rule((), jump(STAGED)),) if direction in profile.staged else ()
            chains[_pod_chain(name, profile)] = (*first, judged[direction], last)
        to_node = [Rule((), jump(STAGED))] if Direction.EGRESS in profile.staged else []
        if profile.judges_own_node:
            to_node += judged[Direction.EGRESS], egress
        elif to_node:
            to_node.append(Rule((), ACCEPT))
        if to_node:
            chains[_pod_chain(TO_NODE, profile)] = tuple(to_node)
    return chains


def fixed_elements(profiles: dict[PodKey, Profile]) -> defaultdict[str, set[Element]]:
    """The elements of local pods in the sets that are always there."""
    elements: defaultdict[str, set[Element]] = defaultdict(set)
    for profile in profiles.values():
        for address in profile.addresses:
            family = address.family
            elements[f"{SELF}{family}"].add(Pair(address, address))
            elements[f"{TO}{family}"].add(Led(address, _pod_chain(TO, profile)))
            elements[f"{FROM}{family}"].add(Led(address, _pod_chain(FROM, profile)))
            if profile.is_selected:
                elements[f"{SELECTED}{family}"].add(address)
            if profile.judges_own_node or Direction.EGRESS in profile.staged:
                elements[f"{TO_NODE}{family}"].add(Led(address, _pod_chain(TO_NODE, profile)))
    for side, addresses in protected(profiles.values()).items():
        for address in addresses:
            elements[protected_set(side, address.family)].add(address)
    return elements


def _pod_chain(name: str, profile: Profile) -> str:
    first = profile.addresses[0]
    return f"{name}-{format_address(first.family, first.address).replace(':', '_')}"
