"""Pings from a pod to the underlay addresses of peers show what keeps pods from the outside."""

from __future__ import annotations

import pytest

from services.router.tests.test_peer_check import WALL, PlayedBench
from services.router.tests.worlds import NAMES, SELF, V4
from weave_model.prefix import Prefix
from weave_router.checks.outside_check import PERIOD_S, SILENCE_S, OutsideCheck
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.inputs import Peer
from weave_router.core.settings import Settings
from weave_router.node.facts import OwnPeer
from weave_router.node.node import Node

PEERS = [
    Peer(name, (Prefix.parse(f"192.0.2.{number}"), Prefix.parse(f"2001:db8::{number}")))
    for number, name in enumerate(NAMES[:4], 1)
]


@pytest.fixture
def bench() -> PlayedBench:
    node = Node(Settings(ipalloc_range=(V4,)), OwnPeer(SELF, overlay=(Prefix.parse("10.32.0.1"),)))
    node.mesh.learn_peers(PEERS)
    node.paths._probing.verdicts = dict.fromkeys(NAMES[1:4], Verdict(State.UP))
    return PlayedBench(node)


async def test_look_pings_two_peers_in_the_family_of_the_pods(bench: PlayedBench) -> None:
    await OutsideCheck(bench.node, bench).look(at_once=False)

    assert len(bench.asked) == 2
    assert set(bench.asked) < {peer.underlay[0] for peer in PEERS[1:]}
    assert not list(bench.node.problems)


async def test_look_names_the_chain_and_leaves_the_node_ready(bench: PlayedBench) -> None:
    check = OutsideCheck(bench.node, bench, clock=lambda: 0.0)
    bench.wall = WALL

    await check.look(at_once=False)
    (problem,) = bench.node.problems
    assert problem.text == "chain inet wall forward refuses packets from pods to the outside"
    assert not bench.node.problems.stopping()
    assert not bench.node.data_path.refusing

    bench.wall = None
    await check.look(at_once=False)
    assert not list(bench.node.problems)


async def test_look_rests_when_peers_answer_no_ping(bench: PlayedBench) -> None:
    now = 0.0
    check = OutsideCheck(bench.node, bench, clock=lambda: now)
    bench.mute = {address for peer in PEERS for address in peer.underlay}

    await check.look(at_once=True)
    assert not list(bench.node.problems)
    asked = len(bench.asked)
    now = 2 * PERIOD_S
    await check.look(at_once=True)
    assert len(bench.asked) == asked
    now = SILENCE_S
    await check.look(at_once=False)
    assert len(bench.asked) > asked
