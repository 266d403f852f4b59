"""Large and odd policies of one tenant, for tests and benchmarks. Does no I/O.

Each shape takes a size, and returns the specs of some policies. The tenant's pods have the labels
of `labels`.
"""

from __future__ import annotations

from ipaddress import IPv4Address, IPv6Address
from random import Random

PORT = 80
FIRST_PORT = 1000


def labels(number: int) -> dict[str, str]:
    return {"app": f"app-{number % 200}", "pod": f"pod-{number}"}


def block(number):
    """No two of these addresses touch each other."""
    return f"{IPv4Address('100.64.0.0') + 2 * number}/32"


def blocks(size, _rng):
    """An imported allow list."""
    return [_ingress(_rule(_addresses(size), [{"port": PORT}]))]


def long_lists(size, _rng):
    """Policies of 0.7 MiB, whose peers do not exist."""
    wanted = {"key": "app", "operator": "In", "values": [f"{n:060}" for n in range(11_000)]}
    return [_ingress(_rule([{"podSelector": {"matchExpressions": [wanted]}}], None))] * size


def peers_with_ranges(size, _rng):
    return [_ingress(_rule(_addresses(size), _ranges(size)))]


def wide_selectors(size, _rng):
    """Each matches all pods of the cluster."""
    return [_ingress(_rule([_wide(n) for n in range(size)], [{"port": PORT}]))]


def small_policies(size, _rng):
    """All select each pod, and have a peer and a port of their own."""
    return [
        _ingress(_rule([_pods(pod=f"pod-{n}")], [{"port": FIRST_PORT + n}])) for n in range(size)
    ]


def small_policies_of_each_app(size, _rng):
    return [
        _ingress(_rule([_address(block(n))], [{"port": FIRST_PORT + n}]))
        | _pods(app=labels(n)["app"])
        for n in range(size)
    ]


def selectors_with_named_ports(size, _rng):
    peers = [_pods(pod=f"pod-{n}") for n in range(size)] + _addresses(size)
    ports = [{"port": f"port-{n}"} for n in range(size)] + _ranges(size)
    return [_ingress(_rule(peers, ports)) | {"egress": [{"to": peers, "ports": ports}]}]


def exceptions(size, rng):
    """Each of them splits the block into about a hundred others."""
    holes = [f"{IPv6Address(1 << 125 | rng.getrandbits(120))}/128" for _ in range(size)]
    return [_ingress(_rule([_address("::/0", *holes)], _ranges(size // 10)))]


def blocks_with_exceptions(size, _rng):
    peers = [_address(f"100.{64 + n // 256}.{n % 256}.0/24", block(128 * n)) for n in range(size)]
    return [_ingress(_rule(peers, _ranges(size // 10)))]


def rule_for_each_selector(size, _rng):
    return [_ingress(*(_rule([_wide(n)], [{"port": PORT}]) for n in range(size)))]


def port_for_each_selector(size, _rng):
    return [_ingress(*(_rule([_wide(n)], [{"port": FIRST_PORT + n}]) for n in range(size)))]


def set_for_each_selector(size, _rng):
    """Each matches all pods of the tenant, and no two can share a set."""

    def peer(number):
        wanted = {"key": "tenant", "operator": "In", "values": ["true", f"x{number}"]}
        return {"namespaceSelector": {"matchExpressions": [wanted]}}

    return [_ingress(*(_rule([peer(n)], [{"port": FIRST_PORT + n}]) for n in range(size)))]


def list_for_each_port(size, _rng):
    lists = ([_address(block(n + each)) for each in range(5)] for n in range(size))
    return [_ingress(*(_rule(each, [{"port": FIRST_PORT + n}]) for n, each in enumerate(lists)))]


def wide_subjects(size, _rng):
    """No two pods have the same policies."""
    return [
        _ingress(_rule([_address(block(n))], None)) | {"podSelector": _all_but("pod", f"pod-{n}")}
        for n in range(size)
    ]


def empty_rules(size, _rng):
    return [_ingress(*[{}] * size)]


def cluster_passes(size, _rng):
    """ClusterNetworkPolicies as large as their CRD allows, in which each second rule passes."""

    def rule(number):
        pods = [{"pods": _wide(25 * number + each)} for each in range(12)]
        networks = [{"networks": [block(25 * number + each)]} for each in range(13)]
        ports = [{"tcp": {"destinationPort": {"range": _range(number + n)}}} for n in range(25)]
        action = ("Pass", "Accept", "Pass", "Deny")[number % 4]
        return {"action": action, "to": pods + networks, "protocols": ports}

    head = {"tier": "Admin", "subject": {"namespaces": {"matchLabels": {"tenant": "true"}}}}
    return [
        head | {"priority": n, "egress": [rule(25 * n + each) for each in range(25)]}
        for n in range(size)
    ]


def mixture(size, rng: Random):
    """Policies with all kinds of peers and ports, of which there are about `size` in all."""

    def peer():
        number = rng.randrange(size)
        return rng.choice(
            (
                _address(block(number)),
                _address("100.64.0.0/16", block(number)),
                _address(f"2001:db8::{number:x}:0/112"),
                _pods(app=labels(number)["app"]),
                {"namespaceSelector": {}, "podSelector": _all_but("app", labels(number)["app"])},
            )
        )

    def port():
        first, protocol = FIRST_PORT + rng.randrange(size), rng.choice(("TCP", "UDP"))
        forms = {"port": first}, {"port": first, "endPort": first + 1}, {"port": "port-0"}
        return rng.choice(forms) | {"protocol": protocol}

    def rule(field):
        most = rng.choice((2, 10, size // 8))
        peers, ports = ([make() for _ in range(rng.randint(1, most))] for make in (peer, port))
        return {field: peers, "ports": ports}

    return [
        rng.choice(({"podSelector": {}}, _pods(app=labels(rng.randrange(3))["app"])))
        | {"ingress": [rule("from") for _ in range(3)], "egress": [rule("to") for _ in range(3)]}
        for _ in range(3)
    ]


def _ingress(*rules):
    return {"podSelector": {}, "ingress": list(rules)}


def _rule(peers, ports):
    return {"from": peers} | ({"ports": ports} if ports else {})


def _address(cidr, *holes):
    return {"ipBlock": {"cidr": cidr} | ({"except": list(holes)} if holes else {})}


def _addresses(count):
    return [_address(block(number)) for number in range(count)]


def _range(number):
    return {"start": FIRST_PORT + 10 * number, "end": FIRST_PORT + 10 * number + 5}


def _ranges(count):
    return [{"port": each["start"], "endPort": each["end"]} for each in map(_range, range(count))]


def _pods(**wanted):
    return {"podSelector": {"matchLabels": wanted}}


def _all_but(key, value):
    return {"matchExpressions": [{"key": key, "operator": "NotIn", "values": [value]}]}


def _wide(number):
    return {"namespaceSelector": {}, "podSelector": _all_but("app", f"x{number}")}
