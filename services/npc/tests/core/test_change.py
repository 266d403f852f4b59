"""What a change of policies does, compared with the oracle for each pair and each port."""

from __future__ import annotations

from itertools import product
from random import Random

import pytest

from services.npc.tests.core.clusters import OUTSIDE, PORTS, apply, events, random_cluster
from services.npc.tests.core.oracle import Cluster, allows
from weave_model.prefix import Family, Prefix, format_address
from weave_npc.core.changes.change import Difference, compare
from weave_npc.core.changes.ends import End
from weave_npc.core.cluster.world import World
from weave_policy.facts import Protocol

BATCHES = 5
CLUSTERS = 10
ENOUGH = 10**9
# Between the ports that policies name, too.
ALL_PORTS = (0, 79, *PORTS, 83, 65535)

Connection = tuple[str, str, str, int]


def world_of(cluster: Cluster) -> World:
    world = World()
    for kind, name, raw in events(Random(0), Cluster(), cluster):
        apply(world, kind, name, raw, Cluster())
    return world


def changed_policies(rng: Random, before: Cluster) -> Cluster:
    """The same pods under some other policies."""
    other = random_cluster(rng)
    after = Cluster(before.pods, before.namespaces, before.nodes)
    for kind in ("policies", "cluster_policies"):
        kept = {name: each for name, each in getattr(before, kind).items() if rng.random() < 0.6}
        new = {name: each for name, each in getattr(other, kind).items() if rng.random() < 0.4}
        setattr(after, kind, kept | new)
    return after


def connections(listed: list[Difference]) -> dict[Connection, bool]:
    """Each connection that changes, with its new verdict."""
    found: dict[Connection, bool] = {}
    for each in listed:
        for source, destination, span in product(each.sources, each.destinations, each.traffic):
            if near(source, destination):
                continue
            ports = ALL_PORTS if span.protocol else (0,)
            for ends in product(texts(source), texts(destination)):
                family = Family.IPV6 if ":" in ends[0] else Family.IPV4
                if (":" in ends[0]) != (":" in ends[1]) or family not in each.families:
                    continue
                for port in ports:
                    if span.first <= port <= span.last:
                        key = *ends, str(span.protocol or ""), port
                        assert key not in found
                        found[key] = each.allowed
    return found


def texts(end: End) -> list[str]:
    """The addresses of an end that the oracle is asked about."""
    if end.blocks:
        return [each for each in OUTSIDE if any(b.contains(Prefix.parse(each)) for b in end.blocks)]
    return [format_address(family, each.address) for family, each in end.addresses.items()]


def near(source: End, destination: End) -> bool:
    nodes = {end.pod.node if end.pod else end.node for end in (source, destination)}
    is_on_node = len(nodes) == 1 and bool(source.node or destination.node)
    return source == destination or is_on_node


def expected(before: Cluster, after: Cluster) -> dict[Connection, bool]:
    """The same by asking the oracle for each pair, protocol and port."""
    found: dict[Connection, bool] = {}
    pods = {ip: pod["node"] for pod in before.pods.values() for ip in pod["ips"]}
    hosts = {ip: name for name, node in before.nodes.items() for ip in node["ips"]}
    for source, destination in product([*pods, *hosts, *OUTSIDE], repeat=2):
        same_family = (":" in source) == (":" in destination)
        own_node = pods.get(source) == hosts.get(destination, "-") or pods.get(
            destination
        ) == hosts.get(source, "-")
        if (
            source == destination
            or own_node
            or not same_family
            or not {source, destination} & pods.keys()
        ):
            continue
        for protocol, port in [("", 0), *product(Protocol, ALL_PORTS)]:
            was, will = (
                allows(cluster, source, destination, protocol, port) for cluster in (before, after)
            )
            if was is not will:
                found[source, destination, str(protocol), port] = will
    return found


@pytest.mark.parametrize("batch", range(BATCHES))
def test_compare_agrees_with_the_oracle_for_each_pair(batch: int) -> None:
    rng, changes = Random(2000 + batch), 0
    for _ in range(CLUSTERS):
        before = random_cluster(rng)
        after = changed_policies(rng, before)

        outcome = compare((world_of(before), world_of(after)), ENOUGH)

        wanted = expected(before, after)
        assert connections(outcome.differences) == wanted, f"{before} {after}"
        assert outcome.is_complete
        pods = {ip: name for name, pod in before.pods.items() for ip in pod["ips"]}
        for allowed, count in ((True, outcome.allowed_pairs), (False, outcome.denied_pairs)):
            pairs = {
                (pods[key[0]], pods[key[1]])
                for key, new in wanted.items()
                if new is allowed and {key[0], key[1]} <= pods.keys()
            }
            assert len(pairs) == count
        changes += bool(wanted)

    assert changes > CLUSTERS / 3
