"""Sorts tracked connections by the pod that holds them and by how far they have come."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

from weave_model.prefix import Prefix


class Stage(enum.IntEnum):
    """How far a connection has come. Entries go in this order."""

    # Both ends have forgotten the connection.
    FORGOTTEN = 0
    # The far end may still be in TIME_WAIT. A new connection with the same ports then begins late.
    CLOSED = 1
    # Such as a DNS query with its answer, or half a TCP handshake.
    EXCHANGED = 2
    UNANSWERED = 3
    # One of those two, whose answer may be on its way.
    RECENT = 4
    LIVE = 5


class Holder(NamedTuple):
    """The pod that entries count for. The address is empty if they have none."""

    address: bytes
    has_opened: bool


NO_POD = Holder(b"", has_opened=False)
Census = Mapping[tuple[Holder, Stage], int]


@dataclass(frozen=True, slots=True)
class Pods:
    """Tells pods from other hosts. `nodes` may be inside the universes."""

    local: frozenset[bytes]
    universes: tuple[Prefix, ...] = ()
    nodes: frozenset[bytes] = frozenset()

    def is_pod(self, address: bytes) -> bool:
        """Whether a pod of any node may have this address."""
        host = Prefix.from_bytes(address, len(address) * 8)
        return address not in self.nodes and any(each.contains(host) for each in self.universes)

    def holder(self, source: bytes, answerer: bytes, *, is_from_pod: bool) -> Holder:
        """The holder of a connection. `is_from_pod`: `is_pod` of its source."""
        if is_from_pod:
            return Holder(source, has_opened=True)
        return Holder(answerer, has_opened=False) if answerer in self.local else NO_POD
