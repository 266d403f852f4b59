"""Services crash or are updated. A ping every millisecond and open connections show no loss."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from weave_lab import Lab, Node, Pod, traffic
from weave_lab.services import ALL, SERVICES

pytestmark = pytest.mark.lab

INTERVAL_S = 0.001
# The minimum number of packets for a valid measurement.
LEAST = 500


@pytest.fixture(scope="module")
def pods(cluster: Lab) -> Iterator[list[Pod]]:
    """Two pods on n1, one on n2."""
    places = [("n1", "r1"), ("n1", "r2"), ("n2", "r3")]
    made = [cluster.node(node).add_pod(name) for node, name in places]
    assert traffic.unreachable_pairs(made) == []
    yield made
    for node, name in places:
        cluster.node(node).delete_pod(name)


def crash(node: Node, service: str) -> None:
    node.kill(service)


def upgrade(node: Node, service: str) -> None:
    node.stop(service)


@pytest.mark.parametrize("end", [crash, upgrade])
def test_no_packet_is_lost_while_services_restart_one_by_one_and_together(
    end: Callable[[Node, str], None], n1: Node, pods: list[Pod]
) -> None:
    here, near, far = pods
    with ExitStack() as stack:
        talks = [traffic.Talk(here, far), traffic.Talk(near, here)]
        for talk in talks:
            stack.callback(talk.abandon)
        pairs = [(here, far), (here, near)]
        stop = stack.enter_context(traffic.flowing(pairs, INTERVAL_S))

        for name in [*(service.name for service in SERVICES), ALL]:
            end(n1, name)
            n1.start(name)
            n1.wait_ready()
        flows = stop()
        said = [talk.stop() for talk in talks]

    print(*flows, *said, sep="\n")
    assert [flow.lost for flow in flows] == [0, 0]
    assert [talk.error for talk in said] == ["", ""]
    assert min(flow.sent for flow in flows) > LEAST
    assert min(talk.exchanges for talk in said) > LEAST
