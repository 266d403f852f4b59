"""Selects the outer packets of a tunnel for a trace, and finds those that foreign rules drop."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from weave_model.prefix import Family, Prefix, format_address
from weave_router.core.rules import ruleset
from weave_router.core.rules.closed_ports import MESH_PORT, SPARE_PORT, TUNNEL_PORT, WIREGUARD_PORTS
from weave_router.core.rules.expressions import HEADER
from weave_router.core.rules.packet_trace import Place, Step
from weave_router.core.rules.packet_way import End, Way, ways_from
from weave_router.core.rules.spare_port import IS_NO_TRIAL

HOOKS = Place.PREROUTING, Place.OUTPUT
_USUAL_PORTS = TUNNEL_PORT, *WIREGUARD_PORTS
# Pods may still send at full rate.
_FEW = "limit rate 4/second burst 2 packets"


def starts(addresses: Collection[Prefix]) -> Iterator[tuple[Place, str]]:
    """Matches for the packets from and to these addresses, on each port that a tunnel can take."""
    # A port probe gets another port on arrival, so later rules say nothing about the probed one.
    ports = [f"udp dport {port} {IS_NO_TRIAL}" for port in _USUAL_PORTS]
    ports += [f"udp dport {SPARE_PORT}", f"tcp dport {MESH_PORT}", f"tcp sport {MESH_PORT}"]
    for family in Family:
        named = sorted(format_address(family, a.address) for a in addresses if a.family is family)
        for place, end in zip(HOOKS, ("saddr", "daddr"), strict=True):
            for port in ports if named else ():
                yield place, f"{HEADER[family]} {end} {{ {', '.join(named)} }} {port} {_FEW}"


def stopped(steps: Iterable[Step], hook: Place) -> Way | None:
    """A packet that began at this hook and did not pass, if possible one to a usual port."""
    found = ways_from(steps, hook)
    # The end of the trace can cut the way of a packet short.
    passed = {way.destination for way in found if way.end in (End.LEFT, End.ARRIVED)}
    dropped = [way for way in found if way.end is End.DROPPED and not _is_by_guard(way)]
    lost = [way for way in found if way.end is End.LOST and way.destination not in passed]
    return max([*dropped, *lost], key=_has_usual_port, default=None)


def is_decisive(way: Way | None) -> bool:
    """Whether a longer trace could not find a better explanation."""
    return way is not None and way.end is End.DROPPED and _has_usual_port(way)


def _has_usual_port(way: Way) -> bool:
    return way.destination is not None and way.destination[1] in _USUAL_PORTS


def _is_by_guard(way: Way) -> bool:
    chain = way.steps[-1].chain
    return f"{chain.family} {chain.table}" == ruleset.TABLE
