"""An agent is ready once it has reached most of the Nodes that work."""

import pytest

from weave_gossip.kubernetes.joining import Joining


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
