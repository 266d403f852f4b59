"""The choice of a path from verdicts and documents."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.router.tests.test_paths import DOWN, EVERYBODY, UP, A, B, C, D, settled
from services.router.tests.tunnels_played import MTU, Network, names
from weave.router.v1 import documents_pb2
from weave_model.errors import Invalid
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core import naming
from weave_router.core.paths import path_choice
from weave_router.core.paths.liveness import State
from weave_router.core.paths.path_adoption import adopt
from weave_router.core.paths.path_choice import MAX_EXCEPTIONS, Direct, Reach
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.inputs import Peer
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.state import Route
from weave_router.node import codec

_DOUBTED = replace(UP, is_in_doubt=True)


_TOO_NARROW = codec.write_reach(Reach({B: 67})).SerializeToString()


_TOO_MANY = codec.write_reach(Reach(dict.fromkeys(names(257), 0))).SerializeToString()


_NO_PEER = documents_pb2.Paths(
    exceptions=[documents_pb2.Paths.Exception(peer=b"12345")]
).SerializeToString()


def test_choice_relays_when_the_tunnel_is_too_narrow() -> None:
    network = Network(3, 7)
    network.run(60)
    network.limits[A, B] = 1279
    network.run(60)

    assert network.nodes[A].prober.verdicts()[B].too_small
    assert network.kinds(A)[B] is PathKind.RELAY

    network.limits.clear()
    network.run(60)
    assert settled(network)


def test_relayed_path_has_the_smaller_mtu_of_its_halves() -> None:
    verdicts = {B: Verdict(State.UP, 1400, MTU), C: DOWN}
    reaches = {B: Reach({C: 1350})}

    assert path_choice.choose(A, verdicts, reaches, EVERYBODY, {})[C] == Path(
        PathKind.RELAY, via=B, mtu=1350
    )


# The choice


def test_choice_ignores_relays_without_a_document() -> None:
    assert path_choice.choose(A, {B: UP, C: DOWN}, {}, EVERYBODY, {})[C] == Path()


@pytest.mark.parametrize("reach", [Reach({C: 0}), Reach(complete=False)])
def test_choice_ignores_relays_that_do_not_reach_the_target(reach: Reach) -> None:
    assert path_choice.choose(A, {B: UP, C: DOWN}, {B: reach}, EVERYBODY, {})[C] == Path()


def test_choice_prefers_the_present_relay_then_the_largest_mtu() -> None:
    verdicts = {B: UP, C: DOWN, D: UP}
    reaches = {B: Reach({C: 1400}), D: Reach()}
    chosen = path_choice.choose(A, verdicts, reaches, EVERYBODY, {})
    assert chosen[C] == Path(PathKind.RELAY, via=D)

    kept = path_choice.choose(A, verdicts, reaches, EVERYBODY, {C: Path(PathKind.RELAY, via=B)})
    assert kept[C] == Path(PathKind.RELAY, via=B, mtu=1400)


def test_choice_leaves_a_relay_at_its_first_lost_probe_and_does_not_return() -> None:
    reaches, before = {B: Reach(), D: Reach()}, {C: Path(PathKind.RELAY, via=B)}

    moved = path_choice.choose(A, {B: _DOUBTED, C: DOWN, D: UP}, reaches, EVERYBODY, before)
    later = path_choice.choose(A, {B: UP, C: DOWN, D: UP}, reaches, EVERYBODY, moved)

    assert moved == later == {B: Path(), C: Path(PathKind.RELAY, via=D), D: Path()}


@pytest.mark.parametrize(
    ("other", "reach"),
    [(_DOUBTED, Reach()), (DOWN, Reach()), (UP, Reach({C: 0})), (UP, Reach({C: 1400}))],
    ids=["in doubt, too", "down", "does not reach the target", "narrower"],
)
def test_choice_keeps_a_relay_in_doubt_if_no_other_is_as_good(other: Verdict, reach: Reach) -> None:
    verdicts, before = {B: _DOUBTED, C: DOWN, D: other}, {C: Path(PathKind.RELAY, via=B)}

    chosen = path_choice.choose(A, verdicts, {B: Reach(), D: reach}, EVERYBODY, before)

    assert chosen[C] == before[C]


@pytest.mark.parametrize("seed", range(10))
def test_dead_relay_is_replaced_within_three_simulated_seconds(seed: int) -> None:
    network = Network(4, seed)
    network.cut_between(A, C)
    network.run(60 + seed / 5)
    relay = network.nodes[A].paths[C].via
    assert relay is not None

    for other in network.nodes:
        network.cut_between(relay, other)
    network.run(3)

    assert network.delivers(A, C)
    assert network.delivers(C, A)


def test_choice_spreads_pairs_over_the_relays() -> None:
    relays = names(12)[4:]
    verdicts = dict.fromkeys(relays, UP)
    reaches = dict.fromkeys(relays, Reach())
    targets = names(60)[12:]
    verdicts |= dict.fromkeys(targets, DOWN)
    chosen = path_choice.choose(A, verdicts, reaches, {*targets, *relays}, {})
    again = path_choice.choose(A, verdicts, reaches, {*targets, *relays}, {})

    assert chosen == again
    assert len({chosen[target].via for target in targets}) >= len(relays) // 2


def test_choice_keeps_the_path_while_nothing_is_known() -> None:
    before = {C: Path(PathKind.RELAY, via=B, mtu=1400)}
    verdicts = {B: Verdict(), C: Verdict()}

    assert path_choice.choose(A, verdicts, {}, EVERYBODY, before) == before | {B: Path()}
    assert path_choice.own_reach(verdicts, EVERYBODY) is None


def test_own_reach_has_a_limited_size_when_many_peers_are_silent() -> None:
    peers = names(MAX_EXCEPTIONS + 2)[1:]
    reach = path_choice.own_reach(dict.fromkeys(peers, DOWN), set(peers))

    assert reach is not None
    assert len(reach.exceptions) == MAX_EXCEPTIONS
    assert not reach.complete


# A restart


def test_adopt_returns_the_paths_found_in_the_kernel() -> None:
    universe = Prefix.parse("10.32.0.0/14")
    blocks = [quarter for half in universe.halves() for quarter in half.halves()]
    ring = RingView(universe, tuple(map(OwnedBlock, blocks, (A, B, C, D), strict=False)))
    peers = [Peer(n, (Prefix.parse(f"10.99.0.{i}"),)) for i, n in enumerate((A, B, C, D), 1)]
    by_b, by_d = peers[1].underlay[0], naming.tunnel_link_local(D)
    found = [
        Route(blocks[1], link="vxlan-6784", gateway=by_b, onlink=True),
        Route(blocks[2], link="vxlan-6784", gateway=by_b, onlink=True, mtu=1400),
        Route(blocks[3], link="vxlan-6784", gateway=by_d, onlink=True, mtu=1300),
        Route(Prefix.parse("10.36.0.0/16"), link="vxlan-6784", gateway=by_b),
    ]

    assert adopt(A, found, peers, {Family.IPV4: ring}) == {
        B: Path(PathKind.VXLAN),
        C: Path(PathKind.RELAY, via=B, mtu=1400),
        D: Path(PathKind.VXLAN, mtu=1300),
    }


def test_route_has_the_mtu_of_a_peer_with_a_smaller_one() -> None:
    """The device here would send larger packets, even before the first measurement."""
    for measured in (0, 1300):
        narrower = Verdict(State.UP, measured, 1300, width=MTU)
        verdicts = {B: narrower, C: replace(DOWN, limit=1300, width=MTU)}

        assert path_choice.choose(A, verdicts, {B: Reach()}, EVERYBODY, {}) == {
            B: Path(PathKind.VXLAN, mtu=1300),
            C: Path(PathKind.RELAY, via=B, mtu=1300),
        }


def test_choice_keeps_a_small_mtu_until_it_is_measured_again() -> None:
    before = {B: Path(PathKind.VXLAN, mtu=1350), C: Path(PathKind.RELAY, via=B, mtu=1300)}
    unmeasured = {B: Verdict(State.UP, 0, MTU), C: DOWN}
    reaches = {B: Reach()}
    assert path_choice.choose(A, unmeasured, reaches, EVERYBODY, before) == before

    measured = {B: UP, C: DOWN}
    assert path_choice.choose(A, measured, reaches, EVERYBODY, before) == {
        B: Path(PathKind.VXLAN),
        C: Path(PathKind.RELAY, via=B),
    }


@pytest.mark.parametrize("message", [_TOO_NARROW, _TOO_MANY, _NO_PEER, b"\xff"])
def test_read_reach_rejects_invalid_documents(message: bytes) -> None:
    with pytest.raises(Invalid):
        codec.read_reach(message)


def test_read_reach_reverses_write_reach() -> None:
    for reach in (Reach(), Reach({B: 0, C: 1400}), Reach({B: 0}, complete=False)):
        assert codec.read_reach(codec.write_reach(reach).SerializeToString()) == reach


# Without a tunnel


def test_choice_prefers_a_direct_path_while_its_probes_pass() -> None:
    for tunnel in (UP, DOWN):
        for verdict, expected in (
            (UP, Path(PathKind.DIRECT, link="eth0")),
            (Verdict(State.UP, 1400, MTU), Path(PathKind.DIRECT, link="eth0", mtu=1400)),
            (DOWN, Path()),
            (Verdict(), Path()),
        ):
            direct = {B: Direct("eth0", verdict)}
            chosen = path_choice.choose(A, {B: tunnel}, {}, EVERYBODY, {}, direct)
            assert chosen[B] == expected


def test_choice_keeps_an_adopted_direct_path_while_nothing_is_known() -> None:
    before = {B: Path(PathKind.DIRECT, link="eth0")}
    unknown = {B: Direct("eth0", Verdict())}

    assert path_choice.choose(A, {B: UP}, {}, EVERYBODY, before, unknown)[B].link == "eth0"
    # The peer no longer allows it.
    assert path_choice.choose(A, {B: UP}, {}, EVERYBODY, before) == {B: Path()}
