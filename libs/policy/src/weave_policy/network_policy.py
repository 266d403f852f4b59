"""Reads NetworkPolicy objects (networking.k8s.io/v1).

The API server has checked them, but perhaps a newer one than this code knows. A part that cannot be
understood allows nothing, and the pods that it is about are isolated all the same.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Any, TypeVar

from weave_model.prefix import Family, Prefix
from weave_policy.facts import Protocol
from weave_policy.limits import POLICY_RULES, TOO_MANY_RULES
from weave_policy.policy import (
    MALFORMED,
    Action,
    Direction,
    Networks,
    Parsed,
    Peer,
    PodGroup,
    Policy,
    PolicyRef,
    PortName,
    PortRange,
    Rule,
    Tier,
    reason_of,
    refused,
    unknown_fields,
)
from weave_policy.selector import EVERYTHING, parse_selector
from weave_policy.sharing import shared

KIND = "NetworkPolicy"
API_VERSION = "networking.k8s.io/v1"

_PEER_FIELDS = {
    Direction.INGRESS: "from",
    Direction.EGRESS: "to",
}
_TYPES = {"Ingress": Direction.INGRESS, "Egress": Direction.EGRESS}
_PROTOCOLS = frozenset(Protocol)
_MAPPED_IPV4 = Prefix.parse("::ffff:0:0/96")

T = TypeVar("T", bound=Hashable)


def parse_network_policy(raw: Mapping[str, Any]) -> Parsed:
    """The policy of an object as the API server sends it."""
    metadata = raw["metadata"]
    ref = PolicyRef(KIND, metadata["namespace"], metadata["name"])
    try:
        return _parse(ref, raw.get("spec") or {})
    except MALFORMED as error:
        problem = f"spec: {reason_of(error)}; all pods of the namespace are isolated"
        subject = PodGroup(ref.namespace, EVERYTHING)
        return Parsed(Policy(ref, Tier.NETWORK_POLICY, subject, (), ()), (problem,))


def _parse(ref: PolicyRef, spec: Mapping[str, Any]) -> Parsed:
    namespace = ref.namespace
    problems = unknown_fields(spec, "podSelector", "policyTypes")
    directions = _directions(spec, problems)
    listed = {direction: spec.get(direction) or () for direction in directions}
    is_refused = sum(map(len, listed.values())) > POLICY_RULES
    rules = {
        direction: () if is_refused else _rules(each, direction, namespace, problems)
        for direction, each in listed.items()
    }
    policy = Policy(
        ref=ref,
        tier=Tier.NETWORK_POLICY,
        subject=_subject(spec, namespace, problems),
        ingress=rules.get(Direction.INGRESS),
        egress=rules.get(Direction.EGRESS),
    )
    return refused(policy, TOO_MANY_RULES) if is_refused else Parsed(policy, tuple(problems))


def parse_block(text: str) -> Prefix:
    """An address block of a policy. Host bits are masked. Raises ValueError that names it."""
    network = ipaddress.ip_network(text, strict=False)
    block = Prefix(Family(network.version), int(network.network_address), network.prefixlen)
    # Clients disagree on whether such a block means IPv4, so it means nothing here.
    if block.family is Family.IPV6 and block.overlaps(_MAPPED_IPV4) and block.length >= 96:
        raise ValueError(f"{text!r} is an IPv4 block written as IPv6")
    return block


def _directions(spec: Mapping[str, Any], problems: list[str]) -> Iterable[Direction]:
    named = spec.get("policyTypes")
    if not named:
        return [Direction.INGRESS, *([Direction.EGRESS] if spec.get("egress") else [])]
    if unknown := [name for name in named if name not in _TYPES]:
        problems.append(f"unknown policy type {unknown[0]!r}: both directions are isolated")
        return list(Direction)
    return {_TYPES[name] for name in named}


def _subject(spec: Mapping[str, Any], namespace: str, problems: list[str]) -> PodGroup:
    try:
        return PodGroup(namespace, parse_selector(spec.get("podSelector") or {}))
    except MALFORMED as error:
        problems.append(f"podSelector: {reason_of(error)}; all pods of the namespace are selected")
        return PodGroup(namespace, EVERYTHING)


def _rules(
    listed: Iterable[Mapping[str, Any]],
    direction: Direction,
    namespace: str,
    problems: list[str],
) -> tuple[Rule, ...]:
    field = _PEER_FIELDS[direction]
    rules = []
    for number, raw in enumerate(listed, 1):
        place = f"{direction} rule {number}"
        try:
            if unknown := raw.keys() - {field, "ports"}:
                raise ValueError(f"unknown field {min(unknown)!r}")
            peers = _understood(
                raw.get(field),
                lambda each: parse_peer(each, namespace),
                f"{place}, {field}",
                problems,
            )
            ports = _understood(raw.get("ports"), parse_port, f"{place}, ports", problems)
            rule = Rule(Action.ACCEPT, _shared(peers and _with_one_list(peers)), _shared(ports))
            rules.append(shared(rule))
        except MALFORMED as error:
            problems.append(f"{place}: {reason_of(error)}; the rule allows nothing")
            rules.append(Rule(Action.ACCEPT, peers=()))
    return tuple(rules)


def _understood(
    listed: Iterable[Mapping[str, Any]] | None,
    parse: Callable[[Mapping[str, Any]], T],
    place: str,
    problems: list[str],
) -> tuple[T, ...] | None:
    """The entries that can be read; None where nothing was listed, which means all."""
    if not listed:
        return None
    understood = []
    for number, each in enumerate(listed, 1):
        try:
            understood.append(parse(each))
        except MALFORMED as error:
            problems.append(f"{place} {number}: {reason_of(error)}; it allows nothing")
    return tuple(understood)


def _shared(parts: tuple[T, ...] | None) -> tuple[T, ...] | None:
    return parts and shared(tuple(dict.fromkeys(map(shared, parts))))


def _with_one_list(peers: Iterable[Peer]) -> tuple[Peer, ...]:
    """Joins the blocks without exceptions, so that one search finds an address among them."""
    others: list[Peer] = []
    blocks: list[Prefix] = []
    for peer in peers:
        if isinstance(peer, Networks) and not peer.holes:
            blocks += peer.listed
        else:
            others.append(peer)
    return (*others, Networks(tuple(blocks))) if blocks else tuple(others)


def parse_peer(raw: Mapping[str, Any], namespace: str) -> Peer:
    """Reads an entry of `from` or `to`. Raises one of MALFORMED."""
    fields = raw.keys()
    if fields == {"ipBlock"}:
        block = raw["ipBlock"]
        holes = [parse_block(text) for text in block.get("except") or ()]
        return Networks((parse_block(block["cidr"]),), tuple(holes))
    if fields and fields <= {"podSelector", "namespaceSelector"}:
        pods = parse_selector(raw.get("podSelector") or {})
        if "namespaceSelector" not in fields:
            return PodGroup(namespace, pods)
        return PodGroup(parse_selector(raw["namespaceSelector"] or {}), pods)
    raise ValueError(f"unknown peer with the fields {sorted(fields)}")


def parse_port(raw: Mapping[str, Any]) -> PortRange | PortName:
    """Reads an entry of `ports`. Raises one of MALFORMED."""
    if unknown := raw.keys() - {"protocol", "port", "endPort"}:
        raise ValueError(f"unknown field {min(unknown)!r}")
    name = raw.get("protocol") or Protocol.TCP
    if name not in _PROTOCOLS:
        raise ValueError(f"unknown protocol {name!r}")
    protocol, port, last = Protocol(name), raw.get("port"), raw.get("endPort")
    match port, last:
        case None, None:
            return PortRange(protocol)
        case str(), None:
            return PortName(port, protocol)
        case int(), None:
            return PortRange(protocol, port, port)
        case int(), int() if port <= last:
            return PortRange(protocol, port, last)
        case _:
            raise ValueError(f"port {port!r} with endPort {last!r}")
