"""The kinds of traffic that policies distinguish: protocols, and ranges of their ports."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from weave_policy.facts import Pod, Protocol
from weave_policy.policy import PortName, PortRange, Rule

LAST_PORT = 0xFFFF
_NAMED_SPANS = 30

# Ports at which the verdict of some policies can change, by protocol.
Edges = Mapping[Protocol, frozenset[int]]
# Protocol and number of the ports that pods have given a name.
NamedPorts = Mapping[str, Collection[tuple[Protocol, int]]]


class Span(NamedTuple):
    """Ports of a protocol, both ends included. Without a protocol: ICMP, which has no ports."""

    protocol: Protocol | None
    first: int = 0
    last: int = LAST_PORT


def named_ports(pods: Iterable[Pod]) -> NamedPorts:
    """All named ports of pods."""
    found: defaultdict[str, set[tuple[Protocol, int]]] = defaultdict(set)
    for pod in pods:
        for port in pod.ports:
            found[port.name].add((port.protocol, port.number))
    return found


def edges(rules: Iterable[Rule], named: NamedPorts) -> Edges:
    """The start of each range in the rules, and the first port after each."""
    found: defaultdict[Protocol, set[int]] = defaultdict(set)
    for rule in rules:
        for port in rule.ports or ():
            match port:
                case PortRange(protocol, first, last):
                    found[protocol] |= {first, last + 1}
                case PortName(name, wanted):
                    for protocol, number in named.get(name, ()):
                        if wanted in (None, protocol):
                            found[protocol] |= {number, number + 1}
    return {protocol: frozenset(numbers) for protocol, numbers in found.items()}


def spans(*sources: Edges) -> list[Span]:
    """All traffic, cut at each edge."""
    listed = [Span(None)]
    for protocol in Protocol:
        starts = {0}.union(*(each.get(protocol, ()) for each in sources)) - {LAST_PORT + 1}
        ordered = sorted(starts)
        ends = [*(start - 1 for start in ordered[1:]), LAST_PORT]
        listed += [Span(protocol, *each) for each in zip(ordered, ends, strict=True)]
    return listed


def traffic_text(listed: Collection[Span]) -> str:
    """`TCP 80-90, UDP`. If it is shorter, the text lists the missing traffic instead."""
    meant = joined(listed)
    rest = joined(_complement(meant))
    if not rest:
        return "all traffic"
    if len(rest) < len(meant):
        return f"all but {_spans_text(rest)}"
    return _spans_text(meant)


def joined(listed: Iterable[Span]) -> list[Span]:
    """The same traffic in as few spans as possible."""
    found: list[Span] = []
    for span in sorted(listed, key=lambda each: (each.protocol or "", each.first)):
        last = found[-1] if found else None
        if last is not None and last.protocol is span.protocol and span.first <= last.last + 1:
            found[-1] = last._replace(last=max(last.last, span.last))
        else:
            found.append(span)
    return found


def _complement(listed: Collection[Span]) -> list[Span]:
    """All other traffic."""
    edges_of: dict[Protocol, frozenset[int]] = {
        protocol: frozenset(
            edge
            for span in listed
            if span.protocol is protocol
            for edge in (span.first, span.last + 1)
        )
        for protocol in Protocol
    }
    return [
        span
        for span in spans(edges_of)
        if not any(
            span.protocol is each.protocol and each.first <= span.first <= each.last
            for each in listed
        )
    ]


def _spans_text(listed: Sequence[Span]) -> str:
    more = len(listed) - _NAMED_SPANS
    named = ", ".join(map(_span_text, listed[:_NAMED_SPANS]))
    return f"{named} and {more} more ranges" if more > 0 else named


def _span_text(span: Span) -> str:
    if span.protocol is None:
        return "ICMP"
    return str(PortRange(span.protocol, span.first, span.last))
