"""Finds the policies that allow more than the suggested ones. Policies add up."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from weave_cli.policies.record import words
from weave_cli.policies.record.facts import Port
from weave_cli.policies.suggest.drafts import stranger
from weave_cli.policies.suggest.needs import ANY_POD
from weave_cli.policies.suggest.policies import (
    ACCEPT,
    INGRESS,
    PLAIN,
    Block,
    End,
    Policies,
    Policy,
    Ports,
    Rule,
    namespace_of,
)
from weave_cli.policies.suggest.selectors import Index
from weave_model.workloads import Workload
from weave_policy.facts import Protocol
from weave_policy.policy import Names, Networks, Peer, PodGroup, PortName, PortRange

_EVERYTHING = Block.of("0.0.0.0/0")


def wider(result: Policies, others: Policies, namespaces: Sequence[str]) -> Iterator[str]:
    """One example for each of these policies that allows more than the result."""
    peers = Index[PodGroup]()
    listed = (e for policy in others.listed for rule in policy.rules for e in rule.peers.values())
    for group in {each for each in listed if isinstance(each, PodGroup)}:
        peers.add(group, group)
    members: defaultdict[PodGroup, list[End]] = defaultdict(list)
    near = {each.namespace for each in result.known}
    for each in (*result.known, *map(stranger, sorted(near)), ANY_POD):
        for peer in peers.find(result.known.pods(each), result.known.namespaces):
            members[peer].append(each)
    told = set[Policy]()
    for own in (
        *(e for e in result.known if e.namespace in namespaces),
        *map(stranger, namespaces),
    ):
        for policy in (each for each in others.selecting(own) if each not in told):
            examples = (_beyond(result, own, rule, members) for rule in policy.rules)
            if (policy.kind == PLAIN or policy.is_admin) and (
                e := next(filter(None, examples), "")
            ):
                told.add(policy)
                yield f"Allows more: {policy}, such as {e}."


def _beyond(
    result: Policies, own: Workload, rule: Rule, members: Mapping[PodGroup, list[End]]
) -> str:
    if rule.action != ACCEPT or not result.isolating(own, rule.direction):
        return ""
    for end in (end for peer in rule.peers.values() for end in _ends(peer, members)):
        server = own if rule.direction == INGRESS else end
        named = result.known.named_ports(server) if isinstance(server, Workload) else {}
        for port, text in _examples(rule.ports.values(), {k: e[1] for k, e in named.items()}):
            if not result.hits(own, rule.direction, end, port):
                first, second = map(_text, (end, own) if server == own else (own, end))
                return f"{text} from {first} to {second}"
    return ""


def _ends(peer: Peer | None, members: Mapping[PodGroup, list[End]]) -> Sequence[End]:
    if isinstance(peer, PodGroup):
        # Its pods are in a namespace that has not been read, or do not run.
        return members[peer] or [Workload(namespace_of(peer), "", "selected")]
    if isinstance(peer, Networks):
        return [Block.of(str(peer.listed[0]), tuple(map(str, peer.holes)))]
    if isinstance(peer, Names):
        return peer.patterns
    return () if peer else [_EVERYTHING]


def _examples(entries: Iterable[Ports], named: Mapping[str, int]) -> Iterator[tuple[Port, str]]:
    for each in (entry or PortRange(Protocol.TCP) for entry in entries):
        protocol = str(each.protocol or Protocol.TCP)
        numbers = {named.get(each.name)} if isinstance(each, PortName) else {each.first, each.last}
        for number in sorted(number for number in numbers if number is not None):
            text = f"port {words.port(protocol, number)}" if number else "each port"
            yield (protocol, number), text


def _text(end: End) -> str:
    if isinstance(end, Block):
        return str(end.network) if end.network.prefixlen else "each address"
    if isinstance(end, str) or end.name:
        return str(end)
    return f"further pods{f' of {end.namespace}' * bool(end.namespace)}"
