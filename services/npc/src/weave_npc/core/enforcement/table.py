"""The nftables table as a value, and the changes between two such values.

Sets, chains and counters have unique names. Each change is one transaction, so no packet meets half
of it.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from weave_model.prefix import Family, Prefix
from weave_npc.core.enforcement.rules import Chain
from weave_npc.core.enforcement.sets import SetElement


class Holds(enum.Enum):
    """The kind of elements in a set."""

    ADDRESSES = "addresses"
    BLOCKS = "blocks"
    RANGES = "ranges"
    PORTS = "ports"
    SERVICES = "services"
    PAIRS = "pairs"
    # Addresses, each with the chain that decides for it.
    CHAINS = "chains"
    LOOKUPS = "lookups"


class SetKind(NamedTuple):
    """The declaration of a set."""

    holds: Holds
    family: Family
    is_tagged: bool = False


class Tagged(NamedTuple):
    """An element in a set of the kernel that several sets share."""

    member: SetElement
    tag: bytes


class Pair(NamedTuple):
    """A pod's address as source and destination of one connection."""

    source: Prefix
    destination: Prefix


class Led(NamedTuple):
    """An address and the chain that a packet from it or to it goes through."""

    address: Prefix
    chain: str


Element = SetElement | Tagged | Pair | Led
Elements = frozenset[Element]


class SetContent(NamedTuple):
    """A set with its elements."""

    kind: SetKind
    elements: Elements = frozenset()


class Reading(NamedTuple):
    """How the kernel hands DNS answers to npc. `answers_per_s` is the limit of each pod."""

    resolvers: tuple[Prefix, ...]
    queue: int
    answers_per_s: int
    # nftables has the statement `queue`.
    has_own_queue: bool


@dataclass(frozen=True, slots=True)
class Table:
    """The part of the table that depends on policies. In a change: only what may differ."""

    counters: frozenset[str] = frozenset()
    sets: Mapping[str, SetContent] = field(default_factory=dict)
    chains: Mapping[str, Chain] = field(default_factory=dict)
    reading: Reading | None = None


@dataclass(frozen=True, slots=True)
class Change:
    """One transaction, carried out in the order of the fields."""

    new_counters: frozenset[str] = frozenset()
    new_sets: Mapping[str, SetContent] = field(default_factory=dict)
    new_elements: Mapping[str, Elements] = field(default_factory=dict)
    # All chains are created before the first rule, so that rules can refer to any of them.
    new_chains: Mapping[str, Chain] = field(default_factory=dict)
    # Chains whose rules are replaced.
    other_rules: Mapping[str, Chain] = field(default_factory=dict)
    # The rules for DNS answers are written or removed.
    new_reading: Reading | None = None
    ends_reading: bool = False
    # Sets whose spans or lookups are replaced.
    other_blocks: Mapping[str, SetContent] = field(default_factory=dict)
    old_elements: Mapping[str, Elements] = field(default_factory=dict)
    old_chains: frozenset[str] = frozenset()
    old_sets: frozenset[str] = frozenset()
    old_counters: frozenset[str] = frozenset()

    def __bool__(self) -> bool:
        return any(getattr(self, name) for name in self.__slots__)


def diff(found: Table, desired: Table) -> Change:
    """The changes that lead from `found` to `desired`."""
    kept = found.sets.keys() & desired.sets.keys()
    if remade := {name for name in kept if found.sets[name].kind != desired.sets[name].kind}:
        raise ValueError(f"set {min(remade)} exists with another type")
    whole = Holds.BLOCKS, Holds.RANGES, Holds.LOOKUPS
    blocks = {name for name in kept if desired.sets[name].kind.holds in whole}
    return Change(
        new_counters=desired.counters - found.counters,
        new_sets={n: each for n, each in desired.sets.items() if n not in found.sets},
        new_elements=_missing(kept - blocks, desired.sets, found.sets),
        new_chains={n: each for n, each in desired.chains.items() if n not in found.chains},
        other_rules={
            name: chain
            for name, chain in desired.chains.items()
            if name in found.chains and found.chains[name] != chain
        },
        new_reading=desired.reading if desired.reading != found.reading else None,
        ends_reading=found.reading is not None and desired.reading is None,
        other_blocks={
            name: desired.sets[name] for name in blocks if desired.sets[name] != found.sets[name]
        },
        old_elements=_missing(kept - blocks, found.sets, desired.sets),
        old_chains=frozenset(found.chains.keys() - desired.chains.keys()),
        old_sets=frozenset(found.sets.keys() - desired.sets.keys()),
        old_counters=found.counters - desired.counters,
    )


def _missing(
    names: Iterable[str], there: Mapping[str, SetContent], here: Mapping[str, SetContent]
) -> dict[str, Elements]:
    """The elements of each set that one side has and the other lacks."""
    missing = {name: there[name].elements - here[name].elements for name in names}
    return {name: elements for name, elements in missing.items() if elements}
