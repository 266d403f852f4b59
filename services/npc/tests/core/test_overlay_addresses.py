"""Table, `explain` and dry run agree about connections between nodes and pods."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from services.npc.tests.core.interpreter import carry_out, empty, passes
from weave_model.prefix import Prefix
from weave_npc.core.changes.change import compare
from weave_npc.core.cluster.world import World
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.verdicts.verdict import Flow, decide
from weave_npc.service.connection_ends import answers
from weave_policy import spans
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.facts import Namespace, Node, Pod, PodKey
from weave_policy.network_policy import parse_network_policy
from weave_policy.networks import Networks, position

ADDRESSES = {
    "all": ("0.0.0.0/0", "::/0"),
    "pods": ("10.32.0.0/12", "fd32::/64"),
    "pod": ("10.40.0.2", "fd32::8:2"),
    "overlay": ("10.32.0.1", "fd32::1"),
    "nodes": ("10.99.0.0/24", "fd99::/64"),
    "internal": ("10.99.0.1", "fd99::1"),
    "external": ("192.0.2.1", "2001:db8:1::1"),
}


@pytest.fixture(params=[0, 1], ids=["ipv4", "ipv6"])
def at(request):
    return {name: Prefix.parse(pair[request.param]) for name, pair in ADDRESSES.items()}


def policy(**spec):
    return parse_network_policy({"metadata": {"namespace": "a", "name": "p"}, "spec": spec}).policy


def enforced(at, rules, pod_node="n2", **options):
    """World and table. The overlay address of n1 becomes known last."""
    made, pod = Enforcement(**options), Pod(PodKey("a", "hook"), node=pod_node)
    node = Node("n1", addresses=(at["internal"], at["external"]))
    made.put_namespace(Namespace("a"))
    made.put_node(node)
    made.put_pod(pod)
    made.admit(pod.key, (at["pod"],))
    made.put_policy(rules)
    table = carry_out(empty(), made.take_change())
    made.put_node(replace(node, overlay=(at["overlay"],)))
    return made.world, carry_out(table, made.take_change())


def dry_run(world):
    facts = world.namespaces, world.nodes, world.pods.values()
    before = World.of(*facts, [], strict_node_egress=world.strict_node_egress)
    found = compare((before, world), 10_000).differences
    return {(a.name, b.name) for each in found for a in each.sources for b in each.destinations}


@pytest.mark.parametrize(
    ("block", "holes", "expected"),
    [
        ("nodes", [], True),
        ("external", [], True),
        ("overlay", [], True),
        ("all", ["pods"], True),
        ("pods", [], False),
        ("all", ["nodes"], False),
        ("all", ["overlay"], False),
    ],
)
def test_block_means_the_addresses_of_the_node_object(at, block, holes, expected):
    peers = [{"ipBlock": {"cidr": str(at[block]), "except": [str(at[each]) for each in holes]}}]
    world, table = enforced(at, policy(ingress=[{"from": peers}], egress=[{"to": peers}]))

    for flow in (Flow(at["overlay"], at["pod"]), Flow(at["pod"], at["overlay"])):
        assert passes(table, flow) is decide(world, flow).allowed is expected
    assert answers(world, Flow(at["internal"], at["pod"]))[0].allowed is expected
    assert (("n1", "a/hook") not in dry_run(world)) is expected


@pytest.mark.parametrize("peer", [{"nodes": {}}, {"networks": ADDRESSES["nodes"]}])
def test_denied_node_is_also_denied_at_its_overlay_address(at, peer):
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}}
    spec["egress"] = [{"action": "Deny", "to": [peer]}]
    world, table = enforced(at, parse_cluster_policy({"metadata": {"name": "p"}, "spec": spec})[0])
    flow = Flow(at["pod"], at["overlay"])

    assert passes(table, flow) is decide(world, flow).allowed is False


@pytest.mark.parametrize("seed", range(3))
def test_blocks_of_a_rule_have_the_addresses_that_one_of_them_matches(at, seed):
    rng, world = Random(seed), World()
    world.put_node(Node("n1", addresses=(at["internal"], at["external"]), overlay=(at["overlay"],)))
    blocks, addresses = list(at.values()), [each for each in at.values() if each.is_host]
    for _ in range(300):
        peers = [
            Networks(*(tuple(rng.sample(blocks, rng.randint(least, 2))) for least in (1, 0)))
            for _ in range(rng.randint(1, 3))
        ]

        edges = world.overlay.for_packets(peers)

        for address in addresses:
            expected = any(world.overlay.matches(peer, address) for peer in peers)
            assert spans.has(edges, position(address)) is expected, f"{address} in {peers}"


def test_blocks_around_many_nodes_follow_each_new_node():
    made, pod = Enforcement(), Prefix.parse("10.33.0.1")
    made.put_pod(Pod(PodKey("a", "hook")))
    made.admit(PodKey("a", "hook"), (pod,))
    peers = [{"ipBlock": {"cidr": "0.0.0.0/0", "except": ["10.32.0.0/16", "10.99.0.20/32"]}}]
    made.put_policy(policy(ingress=[{"from": peers}]))
    table = empty()

    for number in range(1, 25):
        own, overlay = (Prefix.parse(f"10.{each}.0.{number}") for each in (99, 32))
        made.put_node(Node(f"n{number}", addresses=(own,), overlay=(overlay,)))
        table = carry_out(table, made.take_change())

        assert passes(table, Flow(overlay, pod)) is (number != 20)
        assert not passes(table, Flow(Prefix.parse("10.32.0.99"), pod))


@pytest.mark.parametrize("is_strict", [False, True])
def test_only_strict_egress_judges_the_own_node(at, is_strict):
    shut = policy(policyTypes=["Ingress", "Egress"])
    world, table = enforced(at, shut, "n1", strict_node_egress=is_strict)
    flow = Flow(at["pod"], at["internal"])

    assert passes(table, flow, to_node=True) is decide(world, flow).allowed is (not is_strict)
    assert (("a/hook", "n1") in dry_run(world)) is is_strict
    assert ("n1", "a/hook") not in dry_run(world)
