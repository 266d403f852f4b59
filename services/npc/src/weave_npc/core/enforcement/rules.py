"""The forms of nftables rules that policies need, as values.

The name of a chain is a hash of its rules. So equal chains exist once, and a chain never changes.
The name of a set comes from its contents in the same way. So names alone show whether the kernel
has the desired rules.
"""

from __future__ import annotations

import enum
import functools
from dataclasses import dataclass
from hashlib import blake2b
from typing import NamedTuple

from weave_model.groups import RANGES
from weave_model.prefix import Family, Prefix, address_text
from weave_npc.core.facts import Protocol
from weave_npc.core.names.lookups import Allowed
from weave_npc.core.policies.policy import Names, Networks, PodGroup
from weave_npc.core.selector import Selector

# 60 bits: among a million names two are equal with a probability of one in two million.
_NAME_BYTES = 8
_KNOWN_NAMES = 8192
_HEADER = {Family.IPV4: "ip", Family.IPV6: "ip6"}


class Service(NamedTuple):
    """A protocol and one of its ports."""

    protocol: Protocol
    port: int


class End(enum.StrEnum):
    """An end of a connection, as nft names its address."""

    SOURCE = "saddr"
    DESTINATION = "daddr"


@dataclass(frozen=True, slots=True)
class PodSet:
    """Addresses of the pods of a group."""

    group: PodGroup
    family: Family


@dataclass(frozen=True, slots=True)
class PortSet:
    """Address, protocol and number of a port that pods give this name.
    Without a group: of all pods."""

    group: PodGroup | None
    name: str
    protocol: Protocol | None
    family: Family


@dataclass(frozen=True, slots=True)
class BlockSet:
    """Address blocks. The set never changes."""

    networks: Networks
    family: Family


@dataclass(frozen=True, slots=True)
class NodeSet:
    """Addresses of the nodes that a selector matches."""

    selector: Selector
    family: Family


@dataclass(frozen=True, slots=True)
class ServiceSet:
    """Protocols with one port each. The set never changes."""

    services: frozenset[Service]


@dataclass(frozen=True, slots=True)
class NameSet:
    """Addresses that are open for a list of domain names."""

    names: Names
    family: Family


@dataclass(frozen=True, slots=True)
class AskerSet:
    """Addresses of the local pods whose DNS answers are read."""

    family: Family


@dataclass(frozen=True, slots=True)
class LookupSet:
    """The allowed lookups of addresses of one family. No rule uses it, but the next run of npc."""

    family: Family


NamedSet = PodSet | PortSet | BlockSet | NodeSet | ServiceSet | NameSet | AskerSet | LookupSet


@dataclass(frozen=True, slots=True)
class PortElement:
    """An element of a PortSet."""

    address: Prefix
    protocol: Protocol
    port: int


SetElement = Prefix | PortElement | Service | Allowed


@dataclass(frozen=True, slots=True)
class AddressIn:
    """One end of the connection is in a set of addresses or blocks, or is not in it."""

    end: End
    members: PodSet | BlockSet | NodeSet | NameSet | AskerSet
    is_negated: bool = False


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


Condition = AddressIn | PortIn | ServiceIn | PortIs | SamePod | ToThisNode | MidStream


class Kind(enum.StrEnum):
    """What a rule does when all its conditions hold."""

    ACCEPT = "accept"
    GOTO = "goto"
    JUMP = "jump"


@dataclass(frozen=True, slots=True)
class Verdict:
    """Ends the rule; `chain` for goto and jump."""

    kind: Kind
    chain: str = ""

    def __str__(self) -> str:
        return f"{self.kind} {self.chain}".strip()


ACCEPT = Verdict(Kind.ACCEPT)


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


def short_name(prefix: str, content: str) -> str:
    """A name for something with this content. A prefix keeps it apart from nft's key words."""
    return f"{prefix}-{blake2b(content.encode(), digest_size=_NAME_BYTES).hexdigest()}"


@functools.lru_cache(maxsize=_KNOWN_NAMES)
def set_name(named: NamedSet) -> str:
    """The name of a set in the kernel."""
    match named:
        case PodSet(group, family):
            return short_name(f"pods{family}", _group_text(group))
        case PortSet(group, name, protocol, family):
            where = _group_text(group) if group is not None else "*"
            return short_name(f"ports{family}", f"{where} {name} {protocol}")
        case BlockSet(networks, family):
            return short_name(f"blocks{family}", " ".join(map(str, networks.blocks)))
        case NodeSet(selector, family):
            return short_name(f"nodes{family}", _selector_text(selector))
        case ServiceSet(services):
            return short_name("services", " ".join(f"{p} {n}" for p, n in sorted(services)))
        case NameSet(names, family):
            return short_name(f"names{family}", str(names))
        case AskerSet(family):
            return f"asking{family}"
        case LookupSet(family):
            return f"lookups{family}"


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
            operator = "!= " if is_negated else ""
            return f"{_HEADER[members.family]} {end} {operator}@{set_name(members)}"
        case PortIn(members, is_copy):
            header = _HEADER[members.family]
            pod = f"{header} daddr"
            if is_copy:
                pod += f" >= {address_text(RANGES[members.family].to_bytes())} rt {header} nexthop"
            return f"{pod} . meta l4proto . th dport @{set_name(members)}"
        case ServiceIn(members):
            return f"meta l4proto . th dport @{set_name(members)}"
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


def _group_text(group: PodGroup) -> str:
    where = group.namespaces
    namespaces = f"={where}" if isinstance(where, str) else f"~{_selector_text(where)}"
    return f"{namespaces}/{_selector_text(group.pods)}"


def _selector_text(selector: Selector) -> str:
    return ";".join(
        sorted(
            f"{each.key} {each.operator} {','.join(sorted(each.values))}"
            for each in selector.requirements
        )
    )
