"""The sets that rules name, as values.

The name of a set comes from its definition, so equal sets exist once.

The kernel searches a list of all sets for each use of one, so 10,000 sets take it eight seconds.
Therefore those of which each policy can have some are *tagged*: they share 16 sets of the kernel
for each kind, and each element ends with the tag of the set that it belongs to.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from functools import cached_property
from hashlib import blake2b
from typing import ClassVar, NamedTuple

from weave_model.prefix import Family, Prefix
from weave_npc.core.names.lookups import Allowed
from weave_policy.facts import Protocol
from weave_policy.policy import Names, Networks, PodGroup, PortName
from weave_policy.selector import Selector
from weave_policy.spans import Edges

# As two packet marks. With fewer bytes, a tenant could find a selector with the tag of another.
TAG = struct.Struct("=2I")


class Service(NamedTuple):
    """A protocol and one of its ports."""

    protocol: Protocol
    port: int


class PortElement(NamedTuple):
    """An element of a PortSet."""

    address: Prefix
    protocol: Protocol
    port: int


class Span(NamedTuple):
    """Addresses or ports from the start to the one before the end."""

    start: int
    end: int


SetElement = Prefix | PortElement | Service | Span | Allowed


def short_name(prefix: str, content: str, size: int = TAG.size) -> str:
    """A name for something with this content. A prefix keeps it apart from nft's key words."""
    return f"{prefix}-{blake2b(content.encode(), digest_size=size).hexdigest()}"


class _Set:
    """Sets are equal if their names are."""

    is_tagged: ClassVar[bool] = False

    @cached_property
    def name(self) -> str:
        """It differs for each definition."""
        prefix, content = self._definition()
        # One more digit chooses the kernel's set.
        name = short_name(prefix, content, TAG.size + 1)[: -2 + self.is_tagged]
        return name if content else prefix

    @property
    def home(self) -> str:
        """The name of the kernel's set that has its elements."""
        return self.name[: -2 * TAG.size] if self.is_tagged else self.name

    @property
    def tag(self) -> bytes:
        """Empty if it has a set of the kernel to itself."""
        return bytes.fromhex(self.name[len(self.home) :])

    def __hash__(self) -> int:
        return hash(self.name)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Set) and self.name == other.name

    def _definition(self) -> tuple[str, str]:
        raise NotImplementedError


@dataclass(frozen=True, eq=False)
class PodSet(_Set):
    """Addresses of the pods that are in any of the groups."""

    groups: tuple[PodGroup, ...]
    family: Family
    is_tagged = True

    def _definition(self) -> tuple[str, str]:
        return f"pods{self.family}", _groups_text(self.groups)


@dataclass(frozen=True, eq=False)
class ExceptedSet(_Set):
    """The addresses of the pods in `groups` that no pod in `but` has."""

    groups: tuple[PodGroup, ...]
    but: tuple[PodGroup, ...]
    family: Family
    is_tagged = True

    def _definition(self) -> tuple[str, str]:
        return f"pods{self.family}", f"{_groups_text(self.groups)} but {_groups_text(self.but)}"


@dataclass(frozen=True, eq=False)
class PortSet(_Set):
    """Address, protocol and number of the ports that pods give one of these names.
    Without groups: of all pods."""

    groups: tuple[PodGroup, ...]
    names: frozenset[PortName]
    family: Family
    is_tagged = True

    def _definition(self) -> tuple[str, str]:
        names = sorted(f"{each.name!r} {each.protocol}" for each in self.names)
        return f"ports{self.family}", f"{_groups_text(self.groups)} {names}"


@dataclass(frozen=True, eq=False)
class ServiceSet(_Set):
    """Protocols with one port each. The set never changes."""

    services: frozenset[Service]
    is_tagged = True

    def _definition(self) -> tuple[str, str]:
        return "services", " ".join(f"{p} {n}" for p, n in sorted(self.services))


@dataclass(frozen=True, eq=False)
class BlockSet(_Set):
    """Spans of addresses. The set never changes."""

    edges: Edges
    family: Family

    def _definition(self) -> tuple[str, str]:
        return f"blocks{self.family}", str(self.edges)


@dataclass(frozen=True, eq=False)
class OverlayBlockSet(_Set):
    """The same for blocks that concern the overlay addresses of many nodes. Each of these may add
    a span, so they are worked out only for a set that is within the budget."""

    peers: tuple[Networks, ...]
    # `OverlayAddresses.digest`, and the most spans that the set can have.
    nodes: str
    size: int
    family: Family

    def _definition(self) -> tuple[str, str]:
        listed = sorted((each.edges, each.excepted, sorted(each.hosts)) for each in self.peers)
        return f"blocks{self.family}", f"{listed} {self.nodes}"


@dataclass(frozen=True, eq=False)
class RangeSet(_Set):
    """Spans of ports. The set never changes."""

    edges: Edges

    def _definition(self) -> tuple[str, str]:
        return "ranges", str(self.edges)


@dataclass(frozen=True, eq=False)
class NodeSet(_Set):
    """Addresses of the nodes that any of the selectors matches."""

    selectors: tuple[Selector, ...]
    family: Family

    def _definition(self) -> tuple[str, str]:
        return f"nodes{self.family}", str(sorted(map(Selector.definition, self.selectors)))


@dataclass(frozen=True, eq=False)
class NameSet(_Set):
    """Addresses that are open for a list of domain names."""

    names: Names
    family: Family

    def _definition(self) -> tuple[str, str]:
        return f"names{self.family}", str(self.names)


@dataclass(frozen=True, eq=False)
class AskerSet(_Set):
    """Addresses of the local pods whose DNS answers are read."""

    family: Family

    def _definition(self) -> tuple[str, str]:
        return f"asking{self.family}", ""


@dataclass(frozen=True, eq=False)
class LookupSet(_Set):
    """The allowed lookups of addresses of one family. No rule uses it, but the next run of npc."""

    family: Family

    def _definition(self) -> tuple[str, str]:
        return f"lookups{self.family}", ""


PodBased = PodSet | ExceptedSet | PortSet
SpanSet = BlockSet | OverlayBlockSet | RangeSet
NamedSet = PodBased | SpanSet | ServiceSet | NodeSet | NameSet | AskerSet | LookupSet


def _groups_text(groups: tuple[PodGroup, ...]) -> str:
    return str(sorted(each.digest for each in groups))
