"""Decides whether this node is the reason if no tunnel works."""

from __future__ import annotations

import pytest

from services.router.tests.played_paths import AT_B, B, Rig
from weave_model.prefix import Prefix
from weave_router.checks.tunnel_check import (
    explain,
    explain_callers,
    refusing_probes,
    tried_addresses,
)
from weave_router.core.encryption import Mode
from weave_router.core.paths.liveness import State
from weave_router.core.paths.tunnel_health import (
    FIRST_PATIENCE_S,
    PATIENCE_S,
    Standing,
    TunnelHealth,
)
from weave_router.core.planner.inputs import Peer
from weave_router.core.rules.packet_trace import Journey, Place
from weave_router.core.state import Accept

UP, DOWN, UNKNOWN = State.UP, State.DOWN, State.UNKNOWN
WALL = Accept("inet", "fw", "input")
GUARD = Accept("inet", "weave", "guard_in")
SOURCE = Prefix.parse("10.99.0.77")


def judge(health: TunnelHealth, states: list[State], now: float) -> Standing:
    """The result if all peers have set up their tunnels."""
    return health.judge(states, states, now)


def test_first_start_waits_for_the_first_answer() -> None:
    health = TunnelHealth(had_peers=False)

    assert judge(health, [UNKNOWN, UNKNOWN], 0) is Standing.AWAITED
    assert judge(health, [UNKNOWN, UP], 1) is Standing.OPEN


def test_first_start_is_silent_without_any_answer() -> None:
    health = TunnelHealth(had_peers=False)
    judge(health, [UNKNOWN], 0)

    assert judge(health, [DOWN], 3) is Standing.SILENT


def test_first_start_waits_only_briefly_for_peers_without_a_tunnel() -> None:
    health = TunnelHealth(had_peers=False)
    assert health.judge([UNKNOWN], [], 0) is Standing.AWAITED
    assert health.judge([DOWN], [], 3) is Standing.AWAITED
    assert health.judge([DOWN], [], 3 + FIRST_PATIENCE_S) is Standing.OPEN

    # The peer needs a moment to answer, too.
    assert judge(health, [DOWN], 9) is Standing.OPEN
    assert judge(health, [DOWN], 9 + FIRST_PATIENCE_S) is Standing.SILENT


def test_blocked_node_is_never_open_if_its_peer_starts_a_moment_later() -> None:
    health = TunnelHealth(had_peers=False)

    assert health.judge([DOWN], [], 0) is Standing.AWAITED
    assert judge(health, [DOWN], 2) is Standing.AWAITED
    assert judge(health, [DOWN], 2 + FIRST_PATIENCE_S) is Standing.SILENT


def test_node_without_peers_does_not_wait() -> None:
    health = TunnelHealth(had_peers=False)

    assert judge(health, [], 0) is Standing.OPEN
    assert judge(health, [UNKNOWN], 1) is Standing.OPEN


def test_one_answering_peer_is_enough() -> None:
    health = TunnelHealth(had_peers=True)

    assert judge(health, [DOWN, DOWN, UP], 100) is Standing.OPEN


def test_working_node_is_silent_after_a_delay_until_the_first_answer() -> None:
    health = TunnelHealth(had_peers=True)

    assert judge(health, [UNKNOWN], 0) is Standing.OPEN
    assert judge(health, [DOWN], 10) is Standing.OPEN
    assert judge(health, [DOWN], 10 + PATIENCE_S) is Standing.SILENT
    # A new peer changes nothing.
    assert judge(health, [DOWN, UNKNOWN], 11 + PATIENCE_S) is Standing.SILENT
    assert judge(health, [UP], 12 + PATIENCE_S) is Standing.OPEN


@pytest.mark.parametrize(
    ("journeys", "words", "stops_pods"),
    [
        (
            [Journey(Place.PREROUTING, Place.INPUT, WALL)],
            "inet fw input refuses UDP 6784 from",
            True,
        ),
        ([Journey(Place.OUTPUT, Place.OUTPUT, WALL)], "inet fw input refuses UDP 6784 to", True),
        ([Journey(Place.OUTPUT, Place.AFTER_POSTROUTING)], "blocked on the way", True),
        ([Journey(Place.PREROUTING, Place.AFTER_INPUT)], "the peers refuse UDP 6784", False),
    ],
)
def test_explain_finds_the_blocked_side_from_tunnel_packets(
    journeys: list[Journey], words: str, stops_pods: bool
) -> None:
    problem = explain(journeys)

    assert words in problem.text
    assert problem.stops_pods is stops_pods


def test_explain_names_the_ports_that_the_packets_use() -> None:
    assert "UDP 6785 and 6786 is blocked" in explain([], (6785, 6786)).text


@pytest.mark.parametrize("origin", [Place.PREROUTING, Place.OUTPUT])
def test_refusing_probes_returns_the_chain_that_drops_them(origin: Place) -> None:
    refused = [Journey(origin, origin, WALL), Journey(origin, origin, GUARD)]

    assert refusing_probes(refused) == "inet fw input"
    assert refusing_probes([Journey(Place.PREROUTING, Place.AFTER_INPUT)]) == ""


def test_explain_callers_names_the_chain_that_refuses_the_mesh() -> None:
    (problem,) = explain_callers([Journey(Place.PREROUTING, Place.INPUT, WALL)])

    assert "inet fw input refuses TCP 6783" in problem.text
    assert not problem.stops_pods
    assert explain_callers([Journey(Place.PREROUTING, Place.AFTER_INPUT)]) == []


def test_explain_names_the_addresses_that_were_tried():
    rig = Rig(Mode.ON)
    rig.tell(peers=(Peer(B, (AT_B,), (Prefix.parse("203.0.113.2"),)),))
    rig.run(1)

    assert explain([], (6785,), tried_addresses(rig.node)).text.endswith(": 10.99.0.2, 203.0.113.2")
