"""The router's entries of the list of problems."""

from __future__ import annotations

from typing import get_args

from weave_model.peer import PeerName
from weave_model.problem import Severity
from weave_router.core.planner.peer_path import Cause, Health, PathState, PeerPath
from weave_router.node.mesh import Mesh
from weave_router.node.problems import Kind, Problem
from weave_router.service.problem_list import REMEDIES, of_node, of_paths
from weave_runtime.problems.problem_list import MAX_OF_KIND, write_problems

LOST = Problem("forward-blocked", "packets of pods get lost on this node", stops_pods=True)
LEFT = Problem("leftover", "flannel has left a chain", remedy="Flush it")


def test_each_kind_has_a_remedy() -> None:
    assert set(REMEDIES) == set(get_args(Kind))


def test_leftover_is_the_root_cause_only_while_test_packets_are_lost() -> None:
    first, second = write_problems(of_node([LOST, LEFT], LOST.text))
    (alone,) = of_node([LEFT], "")

    assert (first.kind, first.remedy, second.kind) == ("leftover", "Flush it", LOST.kind)
    assert alone.severity is Severity.WARNING


def test_reason_is_an_error_unless_the_router_waits() -> None:
    (waits,) = of_node([], "waiting for an overlay address from ipam")
    (lacks,) = of_node([], "no device has an underlay address of this peer")

    assert (waits.severity, lacks.severity) == (Severity.WAITING, Severity.ERROR)


def test_only_paths_to_reachable_peers_count() -> None:
    peers = [PeerName(bytes([0, 0, 0, 0, 0, number])) for number in range(1, 21)]
    failed = PeerPath((), (), health=Health(PathState.FAILED, Cause.NO_ANSWER))
    mesh = Mesh()
    mesh.learn_present(peers[1:])

    found = list(of_paths(dict.fromkeys(peers, failed), mesh))

    assert len(found) == MAX_OF_KIND
    assert found[0].cause == f"path to {peers[1]}: no answer through the tunnel"
    assert found[-1].cause.startswith("12 more paths")
