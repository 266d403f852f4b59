"""On each kind of path, `weave why` names the cause of each fault, and blames nothing else."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from tests.lab.encryption.encrypted_lab import until
from tests.lab.faults import (
    connection_faults,
    healthy,
    node_faults,
    outside_faults,
    path_faults,
    pod_faults,
    policy_faults,
    route_faults,
    router_faults,
    service_faults,
)
from tests.lab.faults.fault import Fault, Variation
from tests.lab.faults.paths import ENCRYPTED, PATHS, Path
from tests.lab.faults.scene import Stage
from tests.waiting import wait_until
from weave.router.v1.inspection_pb2 import InspectionQuestion
from weave_lab.command import SLOWNESS

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(240 * SLOWNESS)]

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
    *router_faults.FAULTS,
]
VARIATIONS = [*healthy.VARIATIONS, *router_faults.VARIATIONS]
CONCLUSION = "The connection fails: "


# Packets that stay on one node take no path. Only the flow cache treats them differently.
ALSO_ON_ONE_NODE = ("vxlan", "cache")
SAMPLE = ("verify agrees", "nothing listens there", "foreign route to another node")


def in_lab_of(path):
    return pytest.mark.xdist_group(f"lab why {path.name}")


def matrix(cases):
    """Each push runs a twelfth of the cases over VXLAN and a few encrypted. The night runs all."""
    return [
        pytest.param(
            path,
            case,
            id=f"{path.name}-{case.name}",
            marks=[in_lab_of(path), *([] if is_sampled else [pytest.mark.nightly])],
        )
        for path in PATHS
        for number, case in enumerate(cases)
        if path.name in case.only or not case.only
        if case.node in ("n2", "n3") or path.name in ALSO_ON_ONE_NODE
        for is_sampled in [
            {"vxlan": number % 12 == 0, ENCRYPTED: case.name in SAMPLE}.get(path.name)
        ]
    ]


@pytest.fixture(scope="module")
def stage_on() -> Iterator[Callable[[Path], Stage]]:
    """One lab at a time. It stays until a test needs another path, or has driven it to TCP."""
    stages: dict[str, Stage] = {}
    with ExitStack() as stack:

        def why_not_ready(path: Path) -> str:
            if path.name not in stages or path.is_replaced_by_tcp(stages[path.name].lab):
                stages.clear()
                stack.close()
                stages[path.name] = Stage(stack.enter_context(path.lab()))
            return path.why_not_taken(stages[path.name].lab)

        def stage(path: Path) -> Stage:
            until(lambda: why_not_ready(path))
            return stages[path.name]

        yield stage


def names_the_cause(stage: Stage, fault: Fault) -> None:
    with stage.scene(fault.node) as made:
        wait_until(made.connects, 60 * SLOWNESS)
        fault.cause(made)
        wait_until(lambda: not made.connects(), 60 * SLOWNESS)

        status, text = made.why_names(stage.lab.node(fault.asked), fault.blame, CONCLUSION)

    conclusion = text.partition(CONCLUSION)[2]
    assert fault.blame in conclusion, text
    assert status == 1


def blames_nothing(stage: Stage, variation: Variation) -> None:
    with stage.scene(variation.node) as made:
        variation.cause(made)
        wait_until(made.connects, 60 * SLOWNESS)

        status, text = made.why_names(stage.lab.node(variation.asked), variation.shown)

    assert "STOP" not in text, text
    assert text.count("\n?") == variation.doubts, text
    assert text.count("\nnote ") <= variation.notes, text
    assert variation.shown in text, text
    assert "No fault was found" in text
    assert status == 0


@in_lab_of(PATHS[0])
def test_routers_survive_questions_that_make_no_sense(stage_on) -> None:
    with stage_on(PATHS[0]).scene("n2") as made:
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
    assert "Traceback" not in made.far.log("router")


@in_lab_of(PATHS[0])
def test_why_says_the_purpose_of_a_rule_of_ours(stage_on) -> None:
    purpose = "drops the packet on purpose: pods must not reach the ports that nodes use"
    with stage_on(PATHS[0]).scene("n2") as made:
        made.words, made.port = (made.words[0], made.far.address), 6783

        status, text = made.why_names(made.near, purpose, CONCLUSION)

    assert f"{CONCLUSION}chain inet weave mesh_ports of this node {purpose}" in text, text
    assert "Change the firewall" not in text
    assert status == 1


@pytest.mark.parametrize(("path", "case"), matrix([*VARIATIONS, *FAULTS]))
def test_verdict(stage_on, path: Path, case: Fault | Variation) -> None:
    check = names_the_cause if isinstance(case, Fault) else blames_nothing
    check(stage_on(path), case)
