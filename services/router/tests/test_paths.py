"""Probes, verdicts, and the choice of paths, with a simulated clock."""

from __future__ import annotations

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from services.router.tests.tunnels_played import MTU, Network, names, target
from weave_router.core.paths.liveness import State
from weave_router.core.paths.path_choice import Reach
from weave_router.core.paths.path_mtu import PathMtu
from weave_router.core.paths.prober import RATE, Prober, Verdict
from weave_router.core.planner.peer_path import Path, PathKind

A, B, C, D = names(4)


SEEDS = range(5)


UP = Verdict(State.UP, MTU, MTU)


DOWN = Verdict(State.DOWN, 0, MTU)


EVERYBODY = {A, B, C, D}


def settled(network: Network) -> bool:
    return all(
        path == Path(PathKind.VXLAN)
        for node in network.nodes.values()
        for path in node.paths.values()
    )


def test_loss_is_measured_while_it_lasts() -> None:
    network = Network(2, 0, loss=0.1)
    prober = network.nodes[A].prober

    network.run(600)
    measured = prober.quality(B).loss_percent
    network.loss = 0.0
    network.run(600)

    assert 3 <= measured <= 25
    assert prober.quality(B).loss_percent == 0


def test_loss_begins_again_when_a_path_comes_back() -> None:
    network = Network(2, 0)
    network.run(60)
    network.cut_between(A, B)
    network.run(60)
    network.cut.clear()
    network.run(60)

    assert network.nodes[A].prober.quality(B).loss_percent == 0


@pytest.mark.parametrize("seed", SEEDS)
def test_broken_path_is_relayed_within_ten_seconds_until_it_recovers(
    seed: int,
) -> None:
    network = Network(3, seed)
    network.run(60)
    assert settled(network)

    network.cut_between(A, C)
    network.run(10)
    assert network.kinds(A) == {B: PathKind.VXLAN, C: PathKind.RELAY}
    assert network.delivers(A, C)
    assert network.delivers(C, A)

    network.cut.clear()
    network.run(30)
    assert settled(network)


@pytest.mark.parametrize("seed", SEEDS)
def test_path_is_relayed_in_both_directions_when_one_is_broken(seed: int) -> None:
    network = Network(3, seed)
    network.run(60)
    network.cut.add((A, C))
    network.run(10)

    assert network.delivers(A, C)
    assert network.delivers(C, A)


def test_failed_relay_is_replaced() -> None:
    network = Network(4, 1)
    network.run(60)
    network.cut_between(A, C)
    network.run(10)
    first = network.nodes[A].paths[C].via
    assert first is not None

    network.cut_between(first, C)
    network.run(10)

    assert network.nodes[A].paths[C].via not in (None, first)
    assert network.delivers(A, C)


def test_node_that_is_gone_gets_no_relay() -> None:
    network = Network(4, 1)
    network.run(60)
    network.present.discard(D)
    network.run(30)

    assert {node.paths.get(D, Path()).kind for n, node in network.nodes.items() if n != D} == {
        PathKind.VXLAN
    }
    # Its end does not change the documents of other nodes either.
    assert all(network.nodes[name].published == Reach() for name in (A, B, C))


def test_paths_stay_when_packets_are_lost_at_random() -> None:
    network = Network(3, 3, loss=0.05)
    network.run(60)
    for node in network.nodes.values():
        node.changes.clear()
    network.run(3600)

    assert [node.changes for node in network.nodes.values()] == [[], [], []]


def test_flapping_path_is_used_less_and_less_often() -> None:
    network = Network(3, 4)
    network.run(60)
    network.nodes[A].changes.clear()
    for _ in range(20):
        network.cut_between(A, C)
        network.run(7)
        network.cut.clear()
        network.run(7)

    assert len(network.nodes[A].changes) < 20


@pytest.mark.parametrize(("count", "limit"), [(3, 1.5), (40, 1.4 * RATE), (200, 1.4 * RATE)])
def test_prober_limits_the_rate_of_a_node(count: int, limit: float) -> None:
    network = Network(2, 5)
    node = network.nodes[A]
    targets = {name: target() for name in names(count) if name != A}
    network.nodes |= dict.fromkeys(targets, network.nodes[B])
    network.present |= targets.keys()
    node.prober.follow(targets, network.now)
    network.run(300)
    before, bytes_before = node.sent, node.sent_bytes
    network.run(600)

    assert (node.sent - before) / 600 <= limit
    # Full-size probes are rare.
    assert (node.sent_bytes - bytes_before) / 600 <= 10_000


# MTU


@pytest.mark.parametrize("limit", [1280, 1281, 1300, 1399, 1449])
@pytest.mark.parametrize("seed", SEEDS)
def test_path_mtu_finds_the_exact_limit_within_a_minute_and_follows_its_end(
    limit: int, seed: int
) -> None:
    network = Network(2, seed)
    network.run(60)
    assert network.nodes[A].paths == {B: Path(PathKind.VXLAN)}

    network.limits[A, B] = limit
    network.run(60)
    assert network.nodes[A].paths == {B: Path(PathKind.VXLAN, mtu=limit)}
    assert network.nodes[A].published == Reach({B: limit})

    network.limits.clear()
    network.run(70)
    assert network.nodes[A].paths == {B: Path(PathKind.VXLAN)}
    assert network.nodes[A].published == Reach()


def test_path_mtu_follows_a_smaller_limit() -> None:
    network = Network(2, 6)
    network.limits[A, B] = 1300
    network.run(60)
    network.limits[A, B] = 1400
    network.run(1200)

    assert network.nodes[A].paths == {B: Path(PathKind.VXLAN, mtu=1400)}


@given(st.integers(0, 2**32), st.integers(1280, 1450), st.floats(0, 0.2))
def test_path_mtu_never_exceeds_the_largest_packet_that_passes(
    seed: int, limit: int, loss: float
) -> None:
    rng = random.Random(seed)
    path, now = PathMtu(rng, 1280, 1450, 0.0), 0.0
    for _ in range(400):
        now = max(now, path.next_at)
        size = path.poll(now, 2.0)
        if size and size <= limit and rng.random() >= loss:
            path.answered(size, now + 0.001, 2.0)
        assert path.mtu <= limit
        assert path.next_at >= now or size == 0
    assert path.mtu or path.too_small


def test_prober_ignores_answers_to_unknown_and_old_probes() -> None:
    prober = Prober(random.Random(1))
    prober.follow({B: target()}, 0.0)
    (probe, *_) = [p for at in (0.0, 0.1) for p in prober.due(at)]
    prober.answered(probe.token ^ 1, 0.2)
    assert prober.verdicts()[B].state is State.UNKNOWN

    prober.follow({}, 0.3)
    prober.answered(probe.token, 0.4)
    assert prober.verdicts() == {}
