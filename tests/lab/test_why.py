"""`weave why` names the cause of each fault of the library. It blames nothing in a healthy network.

The routers only observe here. Otherwise they would repair many faults at once.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator

import pytest

from tests.lab.faults import (
    connection_faults,
    healthy,
    node_faults,
    outside_faults,
    path_faults,
    pod_faults,
    policy_faults,
    route_faults,
    service_faults,
)
from tests.lab.faults.fault import Fault, Variation
from tests.lab.faults.scene import Stage, lab_with_npc
from tests.waiting import wait_until
from weave.router.v1.inspection_pb2 import InspectionQuestion
from weave_lab import Lab, LabSpec

pytestmark = pytest.mark.lab

# Sends questions to all peers, with payloads from the command line.
ASK = """
import sys, grpc
from weave.gossip.v1 import gossip_pb2 as pb, gossip_pb2_grpc
stub = gossip_pb2_grpc.GossipStub(grpc.insecure_channel("unix:///run/weave/gossip/api.sock"))
for peer in stub.GetStatus(pb.GetStatusRequest()).peers:
    for payload in map(bytes.fromhex, sys.argv[1:]):
        stub.Send(pb.SendRequest(peer=peer.name, topic="inspections", payload=payload))
"""

FAULTS = [
    *pod_faults.FAULTS,
    *node_faults.FAULTS,
    *policy_faults.FAULTS,
    *outside_faults.FAULTS,
    *path_faults.FAULTS,
    *route_faults.FAULTS,
    *connection_faults.FAULTS,
    *service_faults.FAULTS,
]
VARIATIONS = healthy.VARIATIONS
CONCLUSION = "The connection fails: "


def sampled(cases):
    """Every third case runs for each push, and the others at night."""
    return [
        pytest.param(case, id=case.name, marks=[pytest.mark.nightly] if number % 3 else [])
        for number, case in enumerate(cases)
    ]


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    spec = LabSpec(
        name="t-why",
        nodes=3,
        address_range="10.32.0.0/12,fd00:32::/48",
        host="kubernetes",
        environment={"EXPECT_NPC": "true", "WEAVE_POD_SOURCE": "mesh"},
        arguments={"router": ("--drift=observe",)},
    )
    with lab_with_npc(spec) as made:
        yield made


@pytest.fixture(scope="module")
def stage(lab: Lab) -> Stage:
    return Stage(lab)


@pytest.mark.parametrize("fault", sampled(FAULTS))
def test_why_names_the_cause(lab: Lab, stage: Stage, fault: Fault) -> None:
    with stage.scene(fault.node) as made:
        wait_until(made.connects)
        fault.cause(made)
        wait_until(lambda: not made.connects())

        status, text = made.why_names(lab.node(fault.asked), fault.blame, CONCLUSION)

    conclusion = text.partition(CONCLUSION)[2]
    assert fault.blame in conclusion, text
    assert status == 1


@pytest.mark.parametrize("variation", sampled(VARIATIONS))
def test_why_blames_nothing_while_the_connection_works(
    lab: Lab, stage: Stage, variation: Variation
) -> None:
    with stage.scene(variation.node) as made:
        variation.cause(made)
        wait_until(made.connects)

        status, text = made.why_names(lab.node(variation.asked), variation.shown)

    assert "STOP" not in text, text
    assert variation.shown in text
    assert "No fault was found" in text
    assert status == 0


def test_routers_survive_questions_that_make_no_sense(lab: Lab, stage: Stage) -> None:
    with stage.scene("n2") as made:
        address = made.target.address
        questions = [
            b"\xff\xff\xff",
            InspectionQuestion().SerializeToString(),
            InspectionQuestion(address="10.32.0.0/12", other="x").SerializeToString(),
            InspectionQuestion(address=address, other="not an address").SerializeToString(),
            InspectionQuestion(address=address, other="fe80::1", bound=True).SerializeToString(),
        ]
        command = [sys.executable, "-c", ASK, *(each.hex() for each in questions)]
        # Until gossip knows a path to each peer, it refuses to send.
        wait_until(lambda: made.near.exec(command).returncode == 0)

        status, text = made.why_names(made.near, "ok    program")

    assert "ok    program" in text, text
    assert status == 0
    assert "Traceback" not in lab.node("n2").log("router")
