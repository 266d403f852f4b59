"""Connections between namespaces are counted, with a limited number of pairs."""

from __future__ import annotations

from weave_model.prefix import Prefix
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.namespace_pairs import MAX_PAIRS, OTHERS, NamespacePairs, Pair
from weave_npc.core.verdicts.verdict import Flow
from weave_policy.facts import Node, Pod, PodKey, Protocol

NODE, OUTSIDE = Prefix.parse("192.0.2.9"), Prefix.parse("203.0.113.1")
NAMESPACES = MAX_PAIRS + 5


def pod(number: int) -> Prefix:
    """The address of the pod in the namespace with this number."""
    return Prefix.parse(f"10.32.0.{number}")


def counted(*ends: tuple[Prefix, Prefix]) -> dict[Pair, int]:
    world = World()
    world.put_node(Node("n1", addresses=(NODE,)))
    for number in range(NAMESPACES):
        world.put_pod(Pod(PodKey(f"team-{number}", "web"), {}, (pod(number),)))
    pairs = NamespacePairs(world)
    for source, destination in ends:
        pairs.add(Flow(source, destination, Protocol.TCP, 80))
    return dict(pairs.counts)


def test_pairs_have_the_names_of_namespaces() -> None:
    found = counted((pod(1), pod(2)), (pod(1), pod(2)), (pod(1), NODE), (OUTSIDE, pod(1)))

    assert found == {
        OTHERS: 0,
        ("team-1", "team-2"): 2,
        ("team-1", "(node)"): 1,
        ("(outside)", "team-1"): 1,
    }


def test_pairs_beyond_the_limit_are_counted_together() -> None:
    found = counted(*((pod(0), pod(number)) for number in (*range(NAMESPACES), 0)))

    assert len(found) == MAX_PAIRS + 1
    assert found[OTHERS] == NAMESPACES - MAX_PAIRS
    assert found[Pair("team-0", "team-0")] == 2
