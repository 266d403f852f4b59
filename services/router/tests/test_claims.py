"""Two peers that claim one underlay address."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.router.tests.played_paths import Rig
from services.router.tests.test_plan import BASE, OTHER, THIRD, UPPER, tunnel_route
from services.router.tests.worlds import SELF
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core import naming
from weave_router.core.paths.claims import claimants, settle
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner import plan
from weave_router.core.planner.inputs import Inputs, Peer
from weave_router.core.state import KernelState, Route, RouteKind
from weave_router.testing.paths import with_peers

SHARED = Prefix.parse("10.99.0.2")
PEERS = tuple(Peer(name, (SHARED,)) for name in (OTHER, THIRD))
UP, DOWN = Verdict(State.UP), Verdict(State.DOWN)


def claimed(owner: PeerName) -> Inputs:
    """Both peers have blocks, and they have one address."""
    third, fourth = UPPER.halves()
    blocks = (OwnedBlock(third, OTHER), OwnedBlock(fourth, THIRD))
    rings = {Family.IPV4: RingView(BASE.options.universes[0], blocks)}
    return with_peers(replace(BASE, rings=rings), PEERS, {SHARED: owner})


@pytest.mark.parametrize(("owner", "half"), [(OTHER, 0), (THIRD, 1)])
def test_plan_sends_packets_only_to_the_owner_of_an_address(owner: PeerName, half: int) -> None:
    desired = plan.plan(claimed(owner), KernelState())

    (entry,) = (n for n in desired.neighbours if n.address == SHARED)
    assert entry.mac == naming.tunnel_mac(owner)
    assert desired.routes == {
        tunnel_route(UPPER.halves()[half]),
        Route(BASE.options.universes[0], RouteKind.UNREACHABLE),
    }
    # Both peers are probed. Otherwise the owner could never change.
    assert {entry.mac for entry in desired.fdb} == {naming.tunnel_mac(n) for n in (OTHER, THIRD)}


@pytest.mark.parametrize(
    ("verdicts", "present", "before", "owner"),
    [
        pytest.param({OTHER: UP, THIRD: DOWN}, {THIRD}, THIRD, OTHER, id="it answers"),
        pytest.param({OTHER: DOWN}, {THIRD}, OTHER, THIRD, id="the mesh has contact"),
        pytest.param({}, {OTHER, THIRD}, OTHER, OTHER, id="it was the owner"),
        pytest.param({}, set(), THIRD, THIRD, id="nothing is known"),
    ],
)
def test_settle_prefers_the_peer_that_answers(
    verdicts: dict[PeerName, Verdict], present: set[PeerName], before: PeerName, owner: PeerName
) -> None:
    claims = claimants(SELF, PEERS)

    assert settle(claims, verdicts, present, {SHARED: before}) == {SHARED: owner}


def test_address_moves_to_the_peer_that_answers_and_stays_there() -> None:
    rig = Rig()
    rig.cut(OTHER)
    rig.tell(peers=(Peer(OTHER, (SHARED,)), Peer(THIRD, (SHARED,))))

    rig.run(10)

    assert rig.paths.owners == {SHARED: THIRD}
    (problem,) = rig.node.problems
    assert f"packets go to {THIRD}" in problem.text
    assert "weave rmpeer" not in problem.text
    assert "no underlay address of its own" in rig[OTHER].health.error

    rig.node.mesh.present = frozenset({THIRD})
    rig.run(1)
    (problem,) = rig.node.problems
    assert f"weave rmpeer {OTHER}" in problem.text
