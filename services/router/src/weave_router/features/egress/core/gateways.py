"""Chooses the gateway for an entry of the option `egress`, from what the nodes publish.

Nothing is elected: a gateway is any node that has an address of the entry on a device. Each node
takes the first address whose holder it reaches, and one without a relay if it can. It prefers one
whose agent runs, because only that learns of new pods. It keeps its gateway while packets pass,
because a change ends all connections.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_model.prefix import Prefix

# The selectors of each pod, by its address.
Selection = Mapping[Prefix, frozenset[str]]


@dataclass(frozen=True, slots=True)
class Document:
    """What a node publishes. documents.proto describes the fields."""

    claims: Mapping[Prefix, int] = field(default_factory=dict)
    pods: Selection = field(default_factory=dict)
    relays: frozenset[PeerName] = frozenset()
    serial: int = 0


class Contact(enum.Enum):
    """Whether packets pass through the tunnel to a peer, or through its relay."""

    UP = enum.auto()
    # No probe has an answer yet, as after a start of the router.
    UNKNOWN = enum.auto()
    DOWN = enum.auto()
    # It answers again, but not yet for long enough to count as up.
    RETURNING = enum.auto()


class Way(NamedTuple):
    """How this node reaches a peer."""

    contact: Contact
    via: PeerName | None = None
    # The mesh has no contact with it, as during a restart of its agent.
    is_absent: bool = False


class Gateway(NamedTuple):
    """A node, and the address that it gives to packets. None: its document is not known."""

    peer: PeerName
    address: Prefix | None
    via: PeerName | None = None


def holders(documents: Mapping[PeerName, Document]) -> dict[Prefix, list[PeerName]]:
    """The peers that claim each address, the latest claim first.

    If the router of a node is down, its claim stays after the address has moved on.
    """
    found: dict[Prefix, list[PeerName]] = {}
    claims = ((rank, p, a) for p, each in documents.items() for a, rank in each.claims.items())
    for _, peer, address in sorted(claims, reverse=True):
        found.setdefault(address, []).append(peer)
    return found


def rank_of_claim(address: Prefix, documents: Iterable[Document], unix_ms: int) -> int:
    """Above all known claims, whatever the clocks say. The time decides about unknown ones."""
    latest = max((each.claims.get(address, 0) for each in documents), default=0)
    return min(max(unix_ms, latest + 1), (1 << 64) - 1)


def choose(
    addresses: Sequence[Prefix],
    held_by: Mapping[Prefix, Sequence[PeerName]],
    ways: Mapping[PeerName, Way],
    before: Gateway | None,
) -> Gateway | None:
    """The gateway for these addresses of one family. None: there is none.

    `ways` has each holder, and this node is always up. A returning holder is the last resort.
    """
    current = before.peer if before else None

    def reached(wanted: Contact) -> dict[PeerName, Gateway]:
        found: dict[PeerName, Gateway] = {}
        for address in addresses:
            for peer in held_by.get(address, ()):
                contact, via, _ = ways[peer]
                if contact is wanted or (contact is Contact.UNKNOWN and peer == current):
                    used = next(each for each in addresses if peer in held_by.get(each, ()))
                    found.setdefault(peer, Gateway(peer, used, via))
                    break
        return found

    candidates = reached(Contact.UP) or reached(Contact.RETURNING)
    # A dead gateway first looks like one behind a relay, until the relay has noticed it too.
    if before and (kept := candidates.get(before.peer)) and (not kept.via or before.via):
        return kept
    return min(
        candidates.values(),
        key=lambda each: (each.via is not None, ways[each.peer].is_absent),
        default=None,
    )
