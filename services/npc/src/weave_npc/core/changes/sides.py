"""The answers of pods to all possible peers, before and after a change of policies.

Pods with the same policies are one side of a connection, and the rules of a side divide the other
ends into a few groups. So the work grows with the number of rules, not with the pairs of pods.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import replace
from functools import reduce
from operator import or_
from typing import NamedTuple

from weave_model.prefix import Family
from weave_npc.core.changes.by_port import ByPort
from weave_npc.core.changes.ends import Ends
from weave_npc.core.changes.traffic import Edges, Span, edges, named_ports
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.verdict import Flow, Judgement, judge_by
from weave_policy.facts import NamedPort, Pod
from weave_policy.policy import Direction, Policy, PortName, Rule

Worlds = tuple[World, World]


class VerdictChange(NamedTuple):
    """Has the judgements of one direction. None means that no policy applies at this end."""

    before: Judgement | None
    after: Judgement | None

    @property
    def was_allowed(self) -> bool:
        """Tells whether this end allows the connection before the change."""
        return self.before is None or self.before.allowed

    @property
    def will_be_allowed(self) -> bool:
        """Tells whether this end allows the connection after the change."""
        return self.after is None or self.after.allowed


class Side(NamedTuple):
    """Ends with the same policies in one direction. `policies`: before and after the change."""

    direction: Direction
    mask: int
    policies: tuple[tuple[Policy, ...], ...]
    edges: Edges

    @property
    def is_changed(self) -> bool:
        """Whether the change concerns these pods."""
        return self.policies[0] != self.policies[1]


class View(NamedTuple):
    """Other ends that get the same answers from a side."""

    mask: int
    change: VerdictChange


class Answers:
    """Calls `judge` for each side and stores the answers."""

    def __init__(self, worlds: Worlds, ends: Ends) -> None:
        self._worlds = worlds
        self._ends = ends
        self._views: dict[Hashable, list[View]] = {}
        self._by_port: dict[Hashable, list[ByPort]] = {}

    def of(self, side: Side, family: Family, span: Span) -> list[View]:
        """The answers of a side about traffic with all ends of a family."""
        starts = side.edges.get(span.protocol, ()) if span.protocol else ()
        # Up to the next edge of this side all ports get the same answers.
        first = max((start for start in starts if start <= span.first), default=0)
        key = side.direction, side.mask, family, span.protocol, first
        if key not in self._views:
            self._views[key] = list(self._ask(side, family, span))
        return self._views[key]

    def _indexes(self, side: Side) -> list[ByPort]:
        key = side.direction, side.mask
        if key not in self._by_port:
            self._by_port[key] = [ByPort(each, side.direction) for each in side.policies]
        return self._by_port[key]

    def _ask(self, side: Side, family: Family, span: Span) -> Iterator[View]:
        everything = self._ends.having(family)
        if not any(side.policies):
            yield View(everything, VerdictChange(None, None))
            return
        parts = [everything]
        for mask in self._told_apart(side, family, span):
            parts = [half for part in parts for half in (part & mask, part & ~mask) if half]
        found: defaultdict[VerdictChange, int] = defaultdict(int)
        for part in parts:
            if turn := self._judge(side, part, family, span):
                found[turn] |= part
        for turn, mask in found.items():
            yield View(mask, turn)

    def _told_apart(self, side: Side, family: Family, span: Span) -> Iterator[int]:
        """The far ends that meet a condition of the side's rules, condition by condition."""
        for rule in rules((each.about(span) for each in self._indexes(side)), side.direction):
            is_source = side.direction is Direction.INGRESS
            masks = (self._ends.matching(e, family, is_source=is_source) for e in rule.peers or ())
            yield reduce(or_, masks, 0)
            for port in rule.ports or ():
                # For ingress, the side's own pods define a named port.
                if (
                    isinstance(port, PortName)
                    and span.protocol is not None
                    and side.direction is Direction.EGRESS
                ):
                    yield self._ends.naming(NamedPort(port.name, span.protocol, span.first))

    def _judge(self, side: Side, part: int, family: Family, span: Span) -> VerdictChange | None:
        """The answer for some of the other ends. None: all of them are left out."""
        is_source = side.direction is Direction.INGRESS
        for far in self._ends.of(part):
            exempt = self._ends.exempt_peers(far, is_source=is_source)
            if others := side.mask & self._ends.pods & ~exempt:
                near = next(self._ends.of(others)).pod
                assert near is not None
                address = far.address(family, is_source=is_source)
                names = (far.domain,) if far.domain else ()
                flow = Flow(address, address, span.protocol, span.first, names=names)
                return self._turn(side, near, flow)
        return None

    def _turn(self, side: Side, near: Pod, flow: Flow) -> VerdictChange:
        """`flow` has the other address at both ends, because `judge` only needs its port."""
        span, asked = Span(flow.protocol, flow.port), (near, side.direction, flow.source, flow)
        moments = zip(self._worlds, self._indexes(side), side.policies, strict=True)
        before, after = (
            index.completed(judge_by(index.about(span), world, *asked)) if policies else None
            for world, index, policies in moments
        )
        # Otherwise each name of a rule would be a difference of its own.
        return VerdictChange(
            before and replace(before, domain=""), after and replace(after, domain="")
        )


def sides(direction: Direction, worlds: Worlds, ends: Ends) -> list[Side]:
    """All pods, grouped by the policies that apply in one direction."""
    named = named_ports(worlds[0].pods.values())
    masks: defaultdict[Hashable, int] = defaultdict(int)
    policies_of: dict[Hashable, tuple[tuple[Policy, ...], ...]] = {}
    for pod, bit in ends.pod_bits():
        policies = tuple(
            tuple(each for each in world.selecting(pod.key) if each.rules(direction) is not None)
            for world in worlds
        )
        key: Hashable = tuple(tuple(policy.ref for policy in each) for each in policies)
        # Destinations define a named port.
        if direction is Direction.INGRESS and any(
            isinstance(port, PortName)
            for rule in rules(policies, direction)
            for port in rule.ports or ()
        ):
            key = key, pod.ports
        masks[key] |= bit
        policies_of[key] = policies
    return [
        Side(direction, mask, policies_of[key], edges(rules(policies_of[key], direction), named))
        for key, mask in masks.items()
    ]


def rules(policies: Iterable[Iterable[Policy]], direction: Direction) -> Iterator[Rule]:
    """The rules for a direction, before and after the change."""
    for listed in policies:
        for policy in listed:
            yield from policy.rules(direction) or ()
