"""A lab starts on hosts with difficult settings, and its pods reach each other."""

from __future__ import annotations

import json
import time

import pytest

from tests.tiers import all_at_night
from weave_lab import Lab, LabError, LabSpec, Node, traffic
from weave_lab.host import Trait

pytestmark = pytest.mark.lab

CONVERGENCE_S = 30.0


def works(node: Node) -> bool:
    """Whether the node reports working paths to all peers."""
    report = json.loads(node.exec(["weave", "report"]).stdout)
    return [path["State"] for path in report["Router"]["Paths"]] == ["established"]


@pytest.mark.parametrize(
    "trait", all_at_night(Trait, each_push=[Trait.SECOND_ADDRESS, Trait.NAMELESS_SANDBOXES])
)
def test_pods_reach_each_other_on_hosts_with_each_trait(trait: Trait) -> None:
    with Lab.up(LabSpec(name="t-trait", nodes=2, host=trait)) as lab:
        pods = [node.add_pod("a") for node in lab.nodes()]
        deadline = time.monotonic() + CONVERGENCE_S
        while not all(map(works, lab.nodes())) or traffic.unreachable_pairs(pods):
            assert time.monotonic() < deadline, lab.node("n1").exec(["weave", "status"]).stdout


def test_error_lists_the_known_traits() -> None:
    with pytest.raises(LabError, match="--host 'slow': expected unkind, or some of read-only-sys"):
        LabSpec(host="slow")
