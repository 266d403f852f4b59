"""The way of the first packet of a connection through one node, and that of the first answer."""

from __future__ import annotations

import enum
from collections.abc import Iterable
from dataclasses import dataclass

from weave_model.prefix import Prefix
from weave_router.core.rules.packet_trace import Endpoint, Journey, Place, Step, Verdict

_ANSWERS = (Place.ANSWER_IN, Place.ANSWER_OUT)


class End(enum.Enum):
    """Where a packet left the chains of this node."""

    # It went on by a device.
    LEFT = enum.auto()
    # A program of the node itself gets it.
    ARRIVED = enum.auto()
    # A rule or the policy of a chain dropped it.
    DROPPED = enum.auto()
    # The kernel found no route for it, or a filter dropped it at that moment.
    UNROUTED = enum.auto()
    # It disappeared between two chains. Rules of iptables-legacy leave no trace.
    LOST = enum.auto()


_ENDS = {
    Place.AFTER_POSTROUTING: End.LEFT,
    Place.AFTER_INPUT: End.ARRIVED,
    Place.AFTER_PREROUTING: End.UNROUTED,
}


@dataclass(frozen=True, slots=True)
class Way:
    """One packet. `steps` are the decisions of chains, without those of the router's own trace."""

    steps: tuple[Step, ...]
    end: End
    # As the packet left, after all translations.
    source: Prefix | None = None
    destination: Endpoint | None = None
    # The index of the device that it left by. 0: none.
    leaves_by: int = 0


def ways(steps: Iterable[Step]) -> tuple[Way | None, Way | None]:
    """The first packet and the first answer. None: the node has not seen it."""
    sent, answer = None, None
    for packet in _packets(steps):
        if not packet[0].is_ours:
            # Another program traces packets, too.
            continue
        if packet[0].chain.chain in _ANSWERS:
            answer = answer or _way(packet)
        else:
            sent = sent or _way(packet)
    return sent, answer


def ways_from(steps: Iterable[Step], start: Place) -> list[Way]:
    """All packets whose trace began at this place."""
    return [_way(p) for p in _packets(steps) if p[0].is_ours and p[0].chain.chain == start]


def _packets(steps: Iterable[Step]) -> list[list[Step]]:
    """The steps of each packet. The kernel uses the number of a packet again after its end."""
    found: list[list[Step]] = []
    latest: dict[int, list[Step]] = {}
    for step in steps:
        packet = latest.get(step.packet)
        # Our other rules end a packet.
        is_start = step.is_ours and step.rule and step.verdict is not Verdict.DROP
        if packet is None or is_start:
            packet = latest[step.packet] = []
            found.append(packet)
        packet.append(step)
    return found


def _way(steps: list[Step]) -> Way:
    journey = Journey()
    source, destination, leaves_by = None, None, 0
    for step in steps:
        journey.add(step)
        source, destination = step.source or source, step.destination or destination
        leaves_by = step.leaves_by or leaves_by
    assert journey.place is not None
    end = End.DROPPED if journey.dropped_by else _ENDS.get(journey.place, End.LOST)
    others = tuple(step for step in steps if not step.is_ours)
    return Way(others, end, source, destination, leaves_by if end is End.LEFT else 0)
