"""The forms of nftables rules that policies need, as values.

The name of a chain is a hash of its rules. So equal chains exist once, and a chain never changes.
So names alone show whether the kernel has the desired rules.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from weave_model.groups import RANGES
from weave_model.prefix import Family, address_text, format_address
from weave_npc.core.enforcement.sets import (
    TAG,
    AskerSet,
    BlockSet,
    ExceptedSet,
    NamedSet,
    NameSet,
    NodeSet,
    OverlayBlockSet,
    PodSet,
    PortSet,
    RangeSet,
    ServiceSet,
)
from weave_policy.facts import Protocol

_HEADER = {Family.IPV4: "ip", Family.IPV6: "ip6"}


class End(enum.StrEnum):
    """An end of a connection, as nft names its address."""

    SOURCE = "saddr"
    DESTINATION = "daddr"


@dataclass(frozen=True, slots=True)
class AddressIn:
    """One end of the connection is in a set of addresses or blocks, or is not in it."""

    end: End
    members: PodSet | ExceptedSet | BlockSet | OverlayBlockSet | NodeSet | NameSet | AskerSet
    is_negated: bool = False

    @property
    def family(self) -> Family:
        """That of the addresses."""
        return self.members.family


@dataclass(frozen=True, slots=True)
class AddressBetween:
    """One end of the connection is in a range, which includes its first and its last address."""

    end: End
    family: Family
    first: int
    last: int


@dataclass(frozen=True, slots=True)
class PortIn:
    """Destination address, protocol and port are in a set.

    `is_copy`: the packet goes to a group, and the member that gets it counts as its destination.
    """

    members: PortSet
    is_copy: bool = False


@dataclass(frozen=True, slots=True)
class ServiceIn:
    """Protocol and destination port are in a set."""

    members: ServiceSet


@dataclass(frozen=True, slots=True)
class PortAmong:
    """The destination port is in a set of ranges."""

    protocol: Protocol
    members: RangeSet


@dataclass(frozen=True, slots=True)
class PortIs:
    """The destination port is in a range. The full range tests only the protocol."""

    protocol: Protocol
    first: int = 0
    last: int = 0xFFFF

    @property
    def is_any(self) -> bool:
        """Whether it includes all ports of the protocol."""
        return (self.first, self.last) == (0, 0xFFFF)


@dataclass(frozen=True, slots=True)
class SamePod:
    """Both ends are the same local pod, which reaches itself through a Service."""

    family: Family


@dataclass(frozen=True, slots=True)
class ToThisNode:
    """The destination is an address of this host."""


@dataclass(frozen=True, slots=True)
class MidStream:
    """A TCP segment that opens no connection and belongs to none that the kernel knows."""


InSet = AddressIn | PortIn | ServiceIn | PortAmong
Condition = InSet | AddressBetween | PortIs | SamePod | ToThisNode | MidStream


class Kind(enum.StrEnum):
    """What a rule does when all its conditions hold."""

    ACCEPT = "accept"
    GOTO = "goto"
    JUMP = "jump"
    RETURN = "return"


@dataclass(frozen=True, slots=True)
class Verdict:
    """Ends the rule; `chain` for goto and jump."""

    kind: Kind
    chain: str = ""

    def __str__(self) -> str:
        return f"{self.kind} {self.chain}".strip()


ACCEPT, RETURN = Verdict(Kind.ACCEPT), Verdict(Kind.RETURN)


@dataclass(frozen=True, slots=True)
class Rule:
    """One rule. `counter` names a counter that counts the packets it matches."""

    conditions: tuple[Condition, ...]
    verdict: Verdict
    counter: str = ""


Chain = tuple[Rule, ...]


def goto(chain: str) -> Verdict:
    """Another chain decides the rest."""
    return Verdict(Kind.GOTO, chain)


def jump(chain: str) -> Verdict:
    """Another chain is tried first. This one continues if that chain decides nothing."""
    return Verdict(Kind.JUMP, chain)


def sets_of(rules: Iterable[Rule]) -> Iterator[NamedSet]:
    """Yields the set of each condition that has one."""
    return (each.members for rule in rules for each in rule.conditions if isinstance(each, InSet))


def rule_text(rule: Rule) -> str:
    """The rule as nft reads and lists it."""
    parts = [*map(condition_text, rule.conditions)]
    if rule.counter:
        parts.append(f'counter name "{rule.counter}"')
    return " ".join([*parts, str(rule.verdict)])


def condition_text(condition: Condition) -> str:
    """One condition as nft reads and lists it."""
    match condition:
        case AddressIn(end, members, is_negated):
            return f"{_HEADER[members.family]} {end}{_lookup_text(members, is_negated=is_negated)}"
        case AddressBetween(end, family, first, last):
            ends = (format_address(family, each) for each in sorted({first, last}))
            return f"{_HEADER[family]} {end} {'-'.join(ends)}"
        case PortIn(members, is_copy):
            header = _HEADER[members.family]
            pod = f"{header} daddr"
            if is_copy:
                pod += f" >= {address_text(RANGES[members.family].to_bytes())} rt {header} nexthop"
            return f"{pod} . meta l4proto . th dport{_lookup_text(members)}"
        case ServiceIn(members):
            return f"meta l4proto . th dport{_lookup_text(members)}"
        case PortAmong(protocol, members):
            return f"{protocol.lower()} dport{_lookup_text(members)}"
        case PortIs(protocol) if condition.is_any:
            return f"meta l4proto {protocol.lower()}"
        case PortIs(protocol, first, last):
            ports = str(first) if first == last else f"{first}-{last}"
            return f"{protocol.lower()} dport {ports}"
        case SamePod(family):
            header = _HEADER[family]
            return f"{header} saddr . {header} daddr @self{family}"
        case ToThisNode():
            return "fib daddr type local"
        case MidStream():
            return "ct state new tcp flags ! syn"


def _lookup_text(named: NamedSet, *, is_negated: bool = False) -> str:
    marks = TAG.unpack(named.tag) if named.is_tagged else ()
    tag = "".join(f" . meta mark & {each:#010x} | {each:#010x}" for each in marks)
    return f"{tag} {'!= ' * is_negated}@{named.home}"
