"""Turns needs into rules and policies, as the API server takes them."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from weave_cli.policies.record.facts import Port
from weave_cli.policies.suggest.needs import (
    ADDRESSES,
    ANY_POD,
    ANYONE,
    API,
    DNS,
    NODES,
    PODS,
    Need,
    Who,
)
from weave_cli.policies.suggest.policies import CLUSTER, PLAIN, WAYS, Block, End
from weave_cli.policies.suggest.selectors import Selector
from weave_cli.policies.suggest.workloads import NAMESPACE_NAME, Workloads
from weave_model.workloads import Workload

Raw = dict[str, Any]

# The end of the Admin tier, so that the rules of administrators come first.
LAST_PRIORITY = 1000
# The CRD's limit for each list.
MOST_ENTRIES = 25
_LABEL = "[a-z0-9]([-a-z0-9_]*[a-z0-9])?"
_DOMAIN = re.compile(rf"(\*\.)?({_LABEL}\.)+{_LABEL}")
# Wide rules come first, because they make narrow ones needless.
_BREADTH = (ANYONE, DNS, NODES, API, PODS, ADDRESSES)


class NewRule(NamedTuple):
    """The title says whose addresses it has."""

    raw: Raw
    title: str = ""


def can_name(need: Need) -> bool:
    """Whether `domainNames` can have its other end."""
    return need.who.rank == ADDRESSES and bool(_DOMAIN.fullmatch(need.who.title))


def plain_rules(known: Workloads, namespace: str, needs: Sequence[Need]) -> list[NewRule]:
    """Those for one direction of a NetworkPolicy. Ends with the same ports share a rule."""
    taken: defaultdict[Port, dict[End, list[Who]]] = defaultdict(dict)
    wide: defaultdict[Port, list[End]] = defaultdict(list)
    for need in sorted(needs, key=lambda each: _BREADTH.index(each.who.rank)):
        for end in need.who.ends:
            if not any(_contains(each, end) for each in wide[need.port]):
                taken[need.port].setdefault(end, []).append(need.who)
                if end == ANY_POD or (isinstance(end, Block) and not end.is_single):
                    wide[need.port].append(end)
    ports: defaultdict[tuple[int, str, End, Selector | None], set[Port]] = defaultdict(set)
    for port, by_end in taken.items():
        for end, (who, *others) in by_end.items():
            titles = {each.title for each in (who, *others) if each.rank == who.rank}
            ports[who.rank, ", ".join(sorted(filter(None, titles))), end, who.selector].add(port)
    rules: defaultdict[tuple[int, str, tuple[Port, ...]], dict[str, Raw]] = defaultdict(dict)
    for (rank, title, end, selector), same in sorted(ports.items(), key=lambda e: _order(e[0][2])):
        peer = _peer(known, namespace, end, selector)
        rules[rank, title, _sorted(same)][repr(peer)] = peer
    return [
        NewRule(
            {
                WAYS[needs[0].direction]: list(peers.values()),
                "ports": [{"protocol": protocol, "port": number} for protocol, number in same],
            },
            title,
        )
        for (_, title, same), peers in sorted(rules.items())
    ]


def name_rules(needs: Iterable[Need]) -> list[NewRule]:
    """Those of a ClusterNetworkPolicy. Names with the same ports share a rule."""
    ports: defaultdict[str, set[Port]] = defaultdict(set)
    for need in needs:
        ports[need.who.title].add(need.port)
    names: defaultdict[tuple[Port, ...], list[str]] = defaultdict(list)
    for name, same in sorted(ports.items()):
        for part in _parts(_sorted(same)):
            names[tuple(part)].append(name)
    return [
        NewRule(
            {
                "action": "Accept",
                "to": [{"domainNames": list(part)}],
                "protocols": [{p.lower(): {"destinationPort": {"number": n}}} for p, n in same],
            }
        )
        for same, listed in sorted(names.items())
        for part in _parts(listed)
    ]


def empty_policy(namespace: str, name: str, selector: Selector) -> Raw:
    """A NetworkPolicy that has no direction yet."""
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": PLAIN,
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"podSelector": selector.raw(), "policyTypes": []},
    }


def empty_name_policy(namespace: str, name: str, selector: Selector, api_version: str) -> Raw:
    """A ClusterNetworkPolicy without rules."""
    pods = {"namespaceSelector": _namespace(namespace), "podSelector": selector.raw()}
    spec = {"tier": "Admin", "priority": LAST_PRIORITY, "subject": {"pods": pods}}
    return {"apiVersion": api_version, "kind": CLUSTER, "metadata": {"name": name}, "spec": spec}


def _contains(wide: End, end: End) -> bool:
    if isinstance(wide, Block):
        return isinstance(end, Block) and wide.contains(end)
    return isinstance(end, Workload)


def _peer(known: Workloads, namespace: str, end: End, selector: Selector | None) -> Raw:
    if isinstance(end, Block):
        exceptions = {"except": list(map(str, end.exceptions))} if end.exceptions else {}
        return {"ipBlock": {"cidr": str(end.network), **exceptions}}
    assert isinstance(end, Workload)
    if end == ANY_POD:
        return {"namespaceSelector": {}}
    other = {"namespaceSelector": _namespace(end.namespace)} if end.namespace != namespace else {}
    return other | {"podSelector": (selector or known.selectors.of(end)).raw()}


def _namespace(name: str) -> Raw:
    return Selector(((NAMESPACE_NAME, name),)).raw()


def _order(end: End) -> tuple[object, ...]:
    return (1, *end.order) if isinstance(end, Block) else (0, *end)


def _sorted(ports: Iterable[Port]) -> tuple[Port, ...]:
    return tuple(sorted(ports, key=lambda port: port[::-1]))


def _parts(entries: Sequence[Any]) -> list[Sequence[Any]]:
    return [entries[at : at + MOST_ENTRIES] for at in range(0, len(entries), MOST_ENTRIES)]
