"""The mesh gets its targets from Nodes."""

from __future__ import annotations

import random

from weave_gossip.core.status import PeerView
from weave_gossip.driver.node_facts import NodeFacts
from weave_gossip.kubernetes import nodes
from weave_gossip.kubernetes.node_index import NodeIndex
from weave_gossip.kubernetes.nodes import parse_node
from weave_kubernetes.testing.api_server import node
from weave_model.peer import PeerName

A, B, C = (PeerName(bytes([0, 0, 0, 0, 0, n])) for n in (1, 2, 3))


def facts(name: str, *addresses: str, uid: str = "") -> NodeFacts:
    return NodeFacts(name, uid or f"uid-{name}", addresses)


def peer(name: PeerName, on: str, uid: str = "", *, reachable: bool = False) -> PeerView:
    return PeerView(name, on, name == A, reachable or name == A, 1, uid or f"uid-{on}")


def by_name(*items: NodeFacts) -> dict[str, NodeFacts]:
    return {item.name: item for item in items}


def indexed(cluster):
    index = NodeIndex("a", 6783)
    for each in cluster:
        index.put(each.name, each)
    return index


def test_changes_of_targets_add_up_to_those_of_a_new_list():
    rng, index, dialled = random.Random(1), indexed([]), set()
    for _ in range(2000):
        for name in rng.choices("abcde", k=rng.randint(1, 2)):
            hosts = tuple(f"10.0.0.{n}" for n in rng.sample(range(8), rng.randrange(4)))
            index.put(name, rng.choice([None, NodeFacts(name, name, hosts)]))
        wanted, unwanted = index.take_changes()
        dialled = dialled.difference(unwanted).union(wanted)

        assert dialled == set(indexed(index.nodes.values()).targets())


def test_parse_node_prefers_internal_addresses_and_ignores_names() -> None:
    item = node("a", "10.0.0.1", "fd00::1")
    item["status"]["addresses"].insert(0, {"type": "ExternalIP", "address": "192.0.2.1"})

    assert parse_node(item) == NodeFacts("a", "uid-a", ("10.0.0.1", "fd00::1"), ("192.0.2.1",))


def test_parse_node_uses_external_addresses_without_internal_ones() -> None:
    item = {"metadata": {"name": "a", "uid": "u"}, "status": {}}
    item["status"] = {"addresses": [{"type": "ExternalIP", "address": "192.0.2.1"}]}  # type: ignore[dict-item]

    assert parse_node(item).addresses == ("192.0.2.1",)


def test_targets_are_all_other_nodes() -> None:
    cluster = [facts("a", "10.0.0.1"), facts("b", "10.0.0.2"), facts("c", "fd00::3"), facts("d")]

    assert indexed(cluster).targets() == ("10.0.0.2:6783", "[fd00::3]:6783")


def test_targets_contain_a_node_that_shares_our_address() -> None:
    """Virtual addresses move between nodes. Weave Net took the node that had one for itself."""
    cluster = [facts("a", "10.0.0.9", "10.0.0.1"), facts("b", "10.0.0.9", "10.0.0.2")]

    assert indexed(cluster).targets() == ("10.0.0.2:6783",)


def test_underlay_addresses_are_only_those_of_this_machine() -> None:
    cluster = [
        facts("a", "10.0.0.9", "10.0.0.7", "10.0.0.1", "fd00::1"),
        facts("b", "10.0.0.9"),
    ]

    found = indexed(cluster).underlay_addresses(lambda address: address != "10.0.0.7")

    assert found == (bytes([10, 0, 0, 1]), bytes([0xFD]) + bytes(14) + b"\x01")


def test_departed_contains_a_peer_without_its_node() -> None:
    peers = [peer(A, "a"), peer(B, "b")]

    assert nodes.departed(by_name(facts("a")), peers) == {B}


def test_departed_never_contains_a_reachable_peer() -> None:
    peers = [peer(A, "a"), peer(B, "b", reachable=True)]

    assert nodes.departed(by_name(facts("a")), peers) == frozenset()


def test_departed_omits_a_peer_whose_node_was_registered_again() -> None:
    cluster = by_name(facts("a"), facts("b", uid="new"))

    assert nodes.departed(cluster, [peer(A, "a"), peer(B, "b", "old")]) == frozenset()


def test_departed_contains_a_peer_replaced_by_another_on_its_node() -> None:
    cluster = by_name(facts("a"), facts("b", uid="new"))
    peers = [peer(A, "a"), peer(B, "b", "old"), peer(C, "b", "new", reachable=True)]

    assert nodes.departed(cluster, peers) == {B}


def test_departed_contains_the_former_name_of_a_machine_that_lost_its_state() -> None:
    peers = [peer(A, "a"), peer(B, "b"), peer(C, "b", reachable=True)]

    assert nodes.departed(by_name(facts("a"), facts("b")), peers) == {B}


def test_departed_omits_both_names_of_an_absent_node() -> None:
    peers = [peer(A, "a"), peer(B, "b"), peer(C, "b")]

    assert nodes.departed(by_name(facts("a"), facts("b")), peers) == frozenset()


def test_departed_omits_peers_outside_the_cluster() -> None:
    stranger = PeerView(B, "elsewhere", False, False, 1)

    assert nodes.departed(by_name(facts("a")), [peer(A, "a"), stranger]) == frozenset()


def test_deleted_contains_names_without_a_node_and_those_of_replaced_machines() -> None:
    peers = [peer(A, "a", reachable=True), peer(B, "b")]

    assert nodes.deleted(by_name(facts("a"), facts("b")), ["a", "b", "c"], peers) == ["a", "c"]
