"""An agent is ready once it has reached most of the Nodes that work."""

import pytest

from weave_gossip.kubernetes.joining import Joining
from weave_gossip.kubernetes.nodes import see
from weave_kubernetes.survey import WORKS
from weave_kubernetes.taints import MARK, NOT_READY


@pytest.mark.parametrize(
    ("reached", "unreached", "is_ready"),
    [(1, "", True), (1, "b", False), (1, "bc", False), (2, "c", True), (2, "cde", False)],
)
def test_agent_must_reach_the_larger_part(reached, unreached, is_ready):
    assert (Joining().why_not(reached, list(unreached)) == "") is is_ready


def test_fault_of_a_peer_leaves_a_joined_agent_ready():
    joining = Joining()

    assert "no mesh link leads to b" in joining.why_not(1, ["b"])
    assert joining.why_not(2, []) == joining.why_not(1, ["b"]) == ""


def test_node_without_an_agent_is_not_waited_for():
    network = {"type": "NetworkUnavailable", "status": "False", "reason": WORKS}
    status = {"conditions": [network, {"type": "Ready", "status": "True"}]}
    node = {"metadata": {"name": "b"}, "status": status}

    assert see(node).serves
    assert not see(node | {"spec": {"taints": [{"key": NOT_READY}]}}).serves
    assert not see(node | {"spec": {"taints": [{"key": "a.b/c", "value": MARK}]}}).serves
