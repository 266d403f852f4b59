"""Reads ClusterNetworkPolicy objects (policy.networking.k8s.io).

As the API demands, a rule with an unknown part fails closed. An Accept rule then matches nothing,
and a Deny or Pass rule denies everything.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

from weave_policy.facts import Protocol
from weave_policy.network_policy import parse_block
from weave_policy.policy import (
    MALFORMED,
    Action,
    Names,
    Networks,
    Nodes,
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
    unknown_fields,
)
from weave_policy.selector import EVERYTHING, parse_selector

KIND = "ClusterNetworkPolicy"
GROUP = "policy.networking.k8s.io"
# The newest first. Their types are the same.
API_VERSIONS = (f"{GROUP}/v1beta1", f"{GROUP}/v1alpha2")
API_VERSION = API_VERSIONS[0]
_TIERS = {"Admin": Tier.ADMIN, "Baseline": Tier.BASELINE}
_PROTOCOLS = {"tcp": Protocol.TCP, "udp": Protocol.UDP, "sctp": Protocol.SCTP}
# The pattern of the CRD, with its range `A-z`.
_LABEL = "[a-zA-z0-9]([-a-zA-Z0-9_]*[a-zA-Z0-9])?"
_DOMAIN_NAME = rf"(\*\.)?({_LABEL}\.)+{_LABEL}\.?"


def parse_cluster_policy(raw: Mapping[str, Any]) -> Parsed:
    """The policy of an object as the API server sends it."""
    ref = PolicyRef(KIND, "", raw["metadata"]["name"])
    try:
        return _parse(ref, raw["spec"])
    except MALFORMED as error:
        problem = f"spec: {reason_of(error)}; the policy has no effect"
        nothing = Policy(ref, Tier.ADMIN, PodGroup(EVERYTHING, EVERYTHING))
        return Parsed(nothing, (problem,))


def _parse(ref: PolicyRef, spec: Mapping[str, Any]) -> Parsed:
    problems = unknown_fields(spec, "tier", "priority", "subject")
    subject = _subject(spec, problems)
    is_known = spec.get("tier") in _TIERS
    ingress = _rules(spec.get("ingress"), "from", problems, takes_names=False)
    egress = _rules(spec.get("egress"), "to", problems, takes_names=is_known)
    if subject is None:
        subject = PodGroup(EVERYTHING, EVERYTHING)
        ingress, egress = map(_denying, (ingress, egress))
    policy = Policy(
        ref, _tier(spec, problems), subject, ingress, egress, priority=_priority(spec, problems)
    )
    return Parsed(policy, tuple(problems))


def _priority(spec: Mapping[str, Any], problems: list[str]) -> int:
    priority = spec.get("priority")
    if isinstance(priority, int):
        return priority
    problems.append(f"unknown priority {priority!r}: the policy is evaluated first")
    return 0


def _tier(spec: Mapping[str, Any], problems: list[str]) -> Tier:
    name = spec.get("tier")
    if name not in _TIERS:
        problems.append(f"unknown tier {name!r}: the policy counts as part of the Admin tier")
    return _TIERS.get(str(name), Tier.ADMIN)


def _subject(spec: Mapping[str, Any], problems: list[str]) -> PodGroup | None:
    """The pods that the policy selects. None: unknown."""
    try:
        return _pod_group(spec["subject"])
    except MALFORMED as error:
        problems.append(
            f"subject: {reason_of(error)}; the Deny rules apply to all pods, the others to none"
        )
        return None


def _denying(rules: tuple[Rule, ...] | None) -> tuple[Rule, ...] | None:
    """Only the rules that forbid something, for pods that the policy may not select at all."""
    return tuple(rule for rule in rules or () if rule.action is Action.DENY) or None


def _rules(
    listed: Iterable[Mapping[str, Any]] | None,
    field: str,
    problems: list[str],
    *,
    takes_names: bool,
) -> tuple[Rule, ...] | None:
    if not listed:
        return None
    return tuple(
        _rule(raw, field, number, problems, takes_names=takes_names)
        for number, raw in enumerate(listed, 1)
    )


def _rule(raw: Any, field: str, number: int, problems: list[str], *, takes_names: bool) -> Rule:
    fields = raw if isinstance(raw, Mapping) else {}
    name, action = str(fields.get("name") or ""), fields.get("action")
    place = f"rule {name or number} ({field})"
    try:
        if unknown := raw.keys() - {"name", "action", "protocols", field}:
            raise ValueError(f"unknown field {min(unknown)!r}")
        if action not in set(Action):
            raise ValueError(f"unknown action {action!r}")
        peers = tuple(parse_peer(each) for each in raw[field])
        protocols = raw.get("protocols")
        ports = tuple(map(parse_port, protocols)) if protocols else None
        if any(isinstance(peer, Names) for peer in peers):
            if not takes_names or action != Action.ACCEPT:
                raise ValueError("only egress rules of a known tier can accept domainNames")
            if any(isinstance(port, PortName) for port in ports or ()):
                raise ValueError("domainNames have no named ports")
        return Rule(Action(action), peers, ports, name)
    except MALFORMED as error:
        if action == Action.ACCEPT:
            problems.append(f"{place}: {reason_of(error)}; the rule accepts nothing")
            return Rule(Action.ACCEPT, peers=(), name=name)
        problems.append(f"{place}: {reason_of(error)}; the rule denies everything")
        return Rule(Action.DENY, name=name)


def parse_peer(raw: Mapping[str, Any]) -> Peer:
    """Reads an entry of `from` or `to`. Raises one of MALFORMED."""
    match dict(raw):
        case {"nodes": selector, **others} if not others:
            return Nodes(parse_selector(selector))
        case {"networks": blocks, **others} if not others:
            return Networks(tuple(map(parse_block, blocks)))
        case {"domainNames": list(names), **others} if not others:
            return Names.of(map(_domain_name, names))
        case _:
            return _pod_group(raw)


def _domain_name(text: str) -> str:
    if not re.fullmatch(_DOMAIN_NAME, text):
        raise ValueError(f"{text!r} is not a domain name such as example.org or *.example.org")
    return text


def _pod_group(raw: Mapping[str, Any]) -> PodGroup:
    match dict(raw):
        case {"namespaces": selector, **others} if not others:
            return PodGroup(parse_selector(selector), EVERYTHING)
        case {"pods": pods, **others} if not others:
            return PodGroup(
                parse_selector(pods.get("namespaceSelector") or {}),
                parse_selector(pods.get("podSelector") or {}),
            )
        case _:
            raise ValueError(f"exactly one known field is needed, found {sorted(raw)}")


def parse_port(raw: Mapping[str, Any]) -> PortRange | PortName:
    """Reads an entry of `protocols`. Raises one of MALFORMED."""
    if len(raw) != 1:
        raise ValueError(f"exactly one protocol is needed, found {sorted(raw)}")
    [(field, value)] = raw.items()
    if field == "destinationNamedPort":
        return PortName(value)
    protocol = _PROTOCOLS.get(field)
    if protocol is None:
        raise ValueError(f"unknown protocol {field!r}")
    match dict(value or {}):
        case {"destinationPort": {"number": int(number), **others}} if not others:
            return PortRange(protocol, number, number)
        case {"destinationPort": {"range": {"start": int(first), "end": int(last)}, **others}} if (
            not others and first <= last
        ):
            return PortRange(protocol, first, last)
        case {} as nothing if not nothing:
            return PortRange(protocol)
        case unknown:
            raise ValueError(f"unknown port {unknown} of protocol {field!r}")
