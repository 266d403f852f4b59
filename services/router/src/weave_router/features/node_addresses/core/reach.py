"""Decides which InternalIPs the underlay does not reach. No I/O, no clock.

A tunnel that works at an address proves it, so most addresses need no probe. Any other one is
probed once its peer has a working path. It goes into the tunnel only if no host answers there, and
if the node has no route for it but the default route. So the tunnel takes no address away.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from ipaddress import ip_address
from math import inf
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core.planner.overlap import HostRoute
from weave_router.core.planner.peer_path import PathKind, PathState, PeerPath, Transport

# The pause between two probes doubles while the answer and the path stay the same.
_FIRST_PAUSE_S, _LONGEST_PAUSE_S = 2.0, 300.0
# VPN clients use two routes of this length in the place of a default route.
_DEFAULT_LENGTH = 1
_GLOBAL_IPV6 = Prefix.parse("2000::/3")


class Answer(enum.Enum):
    """What a probe has found at an address."""

    # A server of the node has accepted a connection.
    NODE = enum.auto()
    # A host has the address, but refuses all ports that a node has.
    REFUSAL = enum.auto()
    NONE = enum.auto()


class Obstacle(NamedTuple):
    """An address that this node reaches in neither way. Without a `route`, and with no answer,
    it is a public one."""

    peer: PeerName
    address: Prefix
    answer: Answer
    route: HostRoute | None


@dataclass(frozen=True, slots=True)
class _Way:
    """What the path to a peer shows. Each change is a reason for a probe."""

    peer: PeerName
    is_working: bool
    transport: Transport
    # The tunnel works at an address of the peer itself.
    is_straight: bool
    is_across_nat: bool
    is_behind_nat: bool
    has_fault: bool


@dataclass(slots=True)
class _Doubt:
    """An address that its peer's tunnel does not prove."""

    way: _Way | None = None
    answer: Answer | None = None
    # How often the answer has come again on this way.
    repeats: int = 0
    # The probes have shown that no host has the address.
    is_silent: bool = False
    probe_at: float = -inf

    @property
    def needs_probes(self) -> bool:
        """Without a working path, silence may mean that the peer is off. Where NAT hides the peer,
        a later answer comes from a stranger, who must not get the packets."""
        if self.way is None:
            return False
        return not self.way.is_behind_nat if self.is_silent else self.way.is_working


class Reach:
    """What is known about the addresses of the peers."""

    def __init__(self, unreached: Iterable[Prefix] = ()) -> None:
        """`unreached` are the addresses that the former process has sent into the tunnel."""
        self._doubts = {each: _Doubt(answer=Answer.NONE, is_silent=True) for each in unreached}
        self._routes: list[HostRoute] = []

    def follow(
        self, holders: Mapping[Prefix, PeerName], paths: Mapping[PeerName, PeerPath]
    ) -> None:
        """Takes the current addresses and paths."""
        before, self._doubts = self._doubts, {}
        for address, peer in holders.items():
            path = paths.get(peer)
            if path is None or _proves(path, address):
                continue
            way, doubt = _way(peer, path), before.get(address) or _Doubt()
            if way != doubt.way:
                doubt = _Doubt(way, doubt.answer, is_silent=doubt.is_silent)
            self._doubts[address] = doubt

    def learn_routes(self, found: Iterable[HostRoute]) -> None:
        """Takes all routes of the host."""
        self._routes = [each for each in found if each.destination.length > _DEFAULT_LENGTH]

    def take_due(self, now: float, limit: int) -> list[Prefix]:
        """Returns the addresses that have waited longest for a probe."""
        waiting = sorted(
            (doubt.probe_at, address)
            for address, doubt in self._doubts.items()
            if doubt.probe_at <= now and doubt.needs_probes
        )
        due = [address for _, address in waiting[:limit]]
        for address in due:
            self._doubts[address].probe_at = now + _LONGEST_PAUSE_S
        return due

    def learn_answer(self, address: Prefix, answer: Answer, now: float) -> None:
        """Takes the result of a probe."""
        doubt = self._doubts.get(address)
        if doubt is None or doubt.way is None or not doubt.needs_probes:
            return
        doubt.repeats = min(doubt.repeats + 1, 16) if answer is doubt.answer else 0
        doubt.answer = answer
        # In one network, a moment of loss must not change the rules of all nodes.
        is_sure = doubt.is_silent or doubt.way.is_across_nat or doubt.repeats > 0
        doubt.is_silent = answer is Answer.NONE and is_sure
        pause_s = min(_FIRST_PAUSE_S * 2**doubt.repeats, _LONGEST_PAUSE_S)
        doubt.probe_at = inf if answer is Answer.NODE and doubt.way.is_straight else now + pause_s

    @property
    def needs_routes(self) -> bool:
        """Whether a probe has missed a peer. Only then do the routes of the host matter."""
        return any(doubt.answer not in (None, Answer.NODE) for doubt in self._doubts.values())

    def unreached(self) -> frozenset[Prefix]:
        """Returns the addresses whose new connections take the tunnel."""
        return frozenset(
            address
            for address, doubt in self._doubts.items()
            if doubt.is_silent and not self._route(address) and not _is_public(address)
        )

    def obstacles(self) -> Iterator[Obstacle]:
        """Yields the addresses that stay out of reach although their peers have a good path."""
        unreached = self.unreached()
        for address, doubt in sorted(self._doubts.items()):
            way, answer = doubt.way, doubt.answer
            if not (way and way.is_working and answer) or address in unreached:
                continue
            # Without NAT, a refusal comes from the peer, and a fault of its path explains silence.
            is_taken = answer is Answer.REFUSAL and doubt.repeats > 0 and way.is_across_nat
            if is_taken or (doubt.is_silent and (way.is_across_nat or not way.has_fault)):
                yield Obstacle(way.peer, address, answer, self._route(address))

    def _route(self, address: Prefix) -> HostRoute | None:
        found = (route for route in self._routes if route.destination.contains(address))
        return max(found, key=lambda route: route.destination.length, default=None)


def _way(peer: PeerName, path: PeerPath) -> _Way:
    health = path.health
    return _Way(
        peer,
        is_working=health.state is PathState.ESTABLISHED,
        transport=path.transport,
        is_straight=_working_address(path) in path.underlay,
        is_across_nat=health.is_across_nat,
        is_behind_nat=health.is_behind_nat,
        has_fault=health.cause is not None,
    )


def _working_address(path: PeerPath) -> Prefix | None:
    """Returns the address at which the peer's own tunnel answers."""
    works = path.health.state is PathState.ESTABLISHED and path.kind is not PathKind.RELAY
    return place.host if works and (place := path.endpoint) else None


def _proves(path: PeerPath, address: Prefix) -> bool:
    working = _working_address(path)
    if working is None or working not in path.underlay:
        return False
    if working.family is Family.IPV4 and not path.health.is_across_nat:
        # The nodes share one network. If IPv6 does not pass there, a firewall has closed it.
        return True
    # In the place of NAT, a home router has a firewall for IPv6, which passes only answers.
    return working == address and not _GLOBAL_IPV6.contains(address)


def _is_public(address: Prefix) -> bool:
    """Only a firewall hides such an address, and a false Node must not get one of the Internet."""
    return address.family is Family.IPV4 and ip_address(address.to_bytes()).is_global
