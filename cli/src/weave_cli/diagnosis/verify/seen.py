"""What the kernel says. The comparison needs only these values."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from weave_model.prefix import Prefix


@dataclass(frozen=True, slots=True)
class Hop:
    """The next step of a packet from this node.

    `end` is the address in the underlay to which a tunnel or a gateway leads. It is None if the
    destination is on the link, or if the kernel does not know the end.
    """

    device: str = ""
    end: Prefix | None = None
    # The kernel's reason for sending nothing. Empty: it sends the packet.
    refusal: str = ""
    # That of the route. It tells for which peer a tunnel is meant.
    gateway: Prefix | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class Element:
    """An element of a set. `chain`: where the kernel continues with a packet that matches it."""

    key: bytes
    chain: str = ""
    # In a set of ranges: the range before this key ends here.
    is_end: bool = False


@dataclass(frozen=True, slots=True)
class Table:
    """A table of nftables. Sets that the comparison does not need are left out."""

    # The number of rules in each chain, and the chains through which packets enter the table.
    rules: Mapping[str, int] = field(default_factory=dict)
    hooked: frozenset[str] = frozenset()
    sets: Mapping[str, Sequence[Element]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Seen:
    """One look at the kernel."""

    # Whether each device is up.
    devices: Mapping[str, bool] = field(default_factory=dict)
    # The addresses of the node itself.
    addresses: frozenset[Prefix] = frozenset()
    # Hardware addresses, by device and address.
    neighbours: Mapping[tuple[str, Prefix], str] = field(default_factory=dict)
    hops: Mapping[Prefix, Hop] = field(default_factory=dict)
    # Those of weave-net that exist, by name.
    tables: Mapping[str, Table] = field(default_factory=dict)
