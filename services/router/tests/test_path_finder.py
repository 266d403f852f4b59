"""The connection between probes and paths: targets, documents, and restarts."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, field

import pytest

from services.router.tests.worlds import NAMES, SELF, V4
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core.encryption import Mode, Offer
from weave_router.core.paths.liveness import State
from weave_router.core.paths.path_choice import Reach
from weave_router.core.paths.prober import Target
from weave_router.core.planner.inputs import Endpoint, Path, PathKind, Peer
from weave_router.core.trust import Consent, Trust
from weave_router.core.underlay import Underlay, Uplink
from weave_router.node.facts import OwnPeer, Settings
from weave_router.node.node import Node
from weave_router.paths.path_finder import Echoes, PathFinder
from weave_router.paths.path_status import PathState, path_statuses
from weave_runtime.testing.waiting import eventually

B, C = NAMES[1], NAMES[2]


@dataclass
class PlayedEcho:
    """Answers all probes at once, except those to peers in `silent`."""

    silent: set[Prefix] = field(default_factory=set)
    sent: list[tuple[Target, int]] = field(default_factory=list)
    closed: bool = False

    def __post_init__(self) -> None:
        self._near, self._far = socket.socketpair()
        self._near.setblocking(False)
        self._tokens: list[int] = []

    def fileno(self) -> int:
        return self._near.fileno()

    def send(self, target: Target, size: int, token: int) -> None:
        self.sent.append((target, size))
        if target.address not in self.silent:
            self._tokens.append(token)
            self._far.send(b"x")

    def received(self) -> Iterable[int]:
        with contextlib.suppress(BlockingIOError):
            self._near.recv(4096)
        tokens, self._tokens = self._tokens, []
        return tokens

    def close(self) -> None:
        self.closed = True
        self._near.close()
        self._far.close()


@dataclass
class Rig:
    """A running path finder."""

    node: Node
    finder: PathFinder
    tunnel: PlayedEcho
    direct: PlayedEcho
    pod: PlayedEcho
    now: float = 0.0

    def tell(self, **facts: object) -> None:
        """Changes what the node knows of the mesh."""
        for name, value in facts.items():
            setattr(self.node.mesh, name, value)
        self.finder.refresh()


@pytest.fixture
async def rig() -> AsyncIterator[Rig]:
    underlay = [Prefix.parse(f"10.99.0.{number}") for number in (1, 2, 3)]
    node = Node(Settings((V4,), direct=True), OwnPeer(SELF, underlay=(underlay[0],)))
    node.host.underlay = Underlay((Uplink(underlay[0], "eth0", 1500, 24),))
    node.own.overlay = (Prefix.parse("10.32.0.1"),)
    node.mesh.peers = tuple(Peer(n, (a,)) for n, a in zip((SELF, B, C), underlay, strict=True))
    node.mesh.present = frozenset({SELF, B, C})
    tunnel, direct, pod = PlayedEcho(), PlayedEcho(), PlayedEcho()
    made: list[Rig] = []
    echoes = Echoes(tunnel=tunnel, direct=direct, pod=pod)
    finder = PathFinder(node, echoes, lambda: None, clock=lambda: made[0].now)
    made.append(Rig(node, finder, tunnel, direct, pod))
    task = asyncio.create_task(finder.run())
    yield made[0]
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task
    assert tunnel.closed
    assert direct.closed
    assert pod.closed


def address(number: int) -> Prefix:
    """The end of a peer's tunnel."""
    return Prefix.parse(f"fe80::200:0:{number}")


async def test_status_has_measurements_of_the_chosen_path(rig: Rig) -> None:
    await eventually(lambda: rig.node.paths.quality(B).rtt_s > 0)

    rig.node.paths.choose({B: Path(PathKind.DIRECT, link="eth0")}, changes=1)

    assert rig.node.paths.quality(B).rtt_s == 0


async def test_reach_is_empty_when_all_tunnels_answer(rig: Rig) -> None:
    assert rig.finder.reach() is None
    await eventually(lambda: rig.finder.reach() == Reach())
    await eventually(lambda: all(v.mtu == 1450 for v in rig.node.paths.verdicts.values()))

    assert rig.node.paths.chosen == {B: Path(), C: Path()}
    assert {(t.address, t.ceiling) for t, _ in rig.tunnel.sent} == {
        (address(2), 1450),
        (address(3), 1450),
    }
    assert rig.direct.sent == []


@pytest.mark.slow
async def test_finder_logs_when_a_path_without_a_relay_breaks_and_recovers(
    rig: Rig, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    rig.tell(nicknames={C: "n3"})
    await eventually(lambda: rig.node.paths.verdicts[C].mtu == 1450)
    begin = len(caplog.messages)

    rig.tunnel.silent.add(address(3))
    await eventually(lambda: rig.node.paths.verdicts[C].state is State.DOWN)
    rig.tunnel.silent.clear()
    await eventually(lambda: rig.node.paths.verdicts[C].state is State.UP)

    lines = [line for line in caplog.messages[begin:] if "tunnel" in line]
    assert lines == [
        f"->[{C}(n3)]: no answer through the tunnel",
        f"->[{C}(n3)]: the tunnel answers again",
    ]


@pytest.mark.slow
async def test_reach_keeps_a_silent_peer_while_gossip_restarts(rig: Rig) -> None:
    rig.tunnel.silent.add(address(3))
    await eventually(lambda: rig.finder.reach() == Reach({C: 0}))

    rig.tell(present=frozenset())
    rig.now += 20
    await eventually(lambda: rig.finder.reach() is not None)
    assert rig.finder.reach() == Reach({C: 0})

    rig.now += 20
    assert rig.finder.reach() == Reach()


@pytest.mark.slow
async def test_finder_uses_a_peer_that_relays(rig: Rig, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")
    rig.tunnel.silent.add(address(3))
    rig.tell(reaches={B: Reach()}, nicknames={B: "n2", C: "n3"})

    await eventually(lambda: rig.node.paths.chosen.get(C) == Path(PathKind.RELAY, via=B))
    assert f"->[{C}(n3)]: using relay via {B}(n2)" in caplog.messages
    rig.tunnel.silent.clear()
    await eventually(lambda: rig.node.paths.chosen.get(C) == Path())


async def test_finder_uses_direct_paths_when_peers_on_the_link_allow_them(rig: Rig) -> None:
    overlay = Prefix.parse("10.40.0.1")
    rig.tell(
        endpoints={B: Endpoint((overlay,), 1450, is_direct=True), C: Endpoint((overlay,), 1450)}
    )

    await eventually(lambda: rig.node.paths.chosen.get(B) == Path(PathKind.DIRECT, link="eth0"))
    assert rig.node.paths.chosen[C].kind is PathKind.VXLAN
    assert {t.address for t, _ in rig.direct.sent} == {overlay}


@pytest.mark.slow
async def test_direct_path_is_established_while_the_tunnel_is_blocked(rig: Rig) -> None:
    rig.tunnel.silent.add(address(2))
    rig.tell(endpoints={B: Endpoint((Prefix.parse("10.40.0.1"),), 1450, is_direct=True)})

    await eventually(lambda: rig.node.paths.chosen.get(B) == Path(PathKind.DIRECT, link="eth0"))
    await eventually(lambda: rig.node.paths.verdicts[B].state is State.DOWN)

    status = next(each for each in path_statuses(rig.node) if each.peer == B)
    assert (status.state, status.last_error) == (PathState.ESTABLISHED, "")


async def test_finder_ignores_a_peer_mtu_below_the_minimum(rig: Rig) -> None:
    rig.tell(endpoints={B: Endpoint((), 100), C: Endpoint((), 1400)})
    await eventually(lambda: {t.ceiling for t, _ in rig.tunnel.sent} >= {576, 1400})

    assert {t.ceiling for t, _ in rig.tunnel.sent if t.address == address(3)} <= {1400, 1450}


def ring() -> dict[Family, RingView]:
    """B and C own a half each."""
    lower, upper = V4.halves()
    return {Family.IPV4: RingView(V4, (OwnedBlock(lower, B), OwnedBlock(upper, C)))}


@pytest.mark.slow
async def test_finder_keeps_a_path_when_only_pod_packets_are_answered(
    rig: Rig, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    overlay = Prefix.parse("10.40.0.1")
    rig.tunnel.silent.add(address(3))
    rig.tell(rings=ring(), endpoints={C: Endpoint((overlay,), 1450)}, reaches={B: Reach()})

    await eventually(lambda: rig.node.paths.verdicts[C].is_by_pod)
    assert rig.node.paths.verdicts[C].state is State.UP
    assert rig.node.paths.chosen[C] == Path()
    assert {(t.address, t.beyond) for t, _ in rig.pod.sent} == {
        (overlay, Prefix.parse("10.40.0.0"))
    }
    assert "no answer through the tunnel" not in caplog.text

    rig.pod.silent.add(overlay)
    await eventually(lambda: rig.node.paths.verdicts[C].state is State.DOWN)


async def test_finder_sends_no_second_probes_to_peers_that_answer(rig: Rig) -> None:
    rig.tell(rings=ring(), endpoints={C: Endpoint((Prefix.parse("10.40.0.1"),), 1450)})
    await eventually(lambda: rig.node.paths.verdicts[C].mtu == 1450)

    assert rig.pod.sent == []


@pytest.mark.slow
async def test_strict_node_uses_no_relay_that_sends_unencrypted_packets(rig: Rig) -> None:
    """The relay could send this node's packets on in the clear."""
    rig.node.encryption.change_mode(Mode.ON)
    rig.tunnel.silent.add(address(3))
    clear, encrypted = (Endpoint((), 0, sends_clear=sends_clear) for sends_clear in (True, False))
    rig.tell(reaches={B: Reach()}, endpoints={B: clear})
    await eventually(lambda: rig.finder.reach() == Reach({C: 0}))
    await eventually(lambda: C in rig.node.paths.chosen)
    assert rig.node.paths.chosen[C].kind is PathKind.VXLAN

    rig.tell(endpoints={B: encrypted})
    await eventually(lambda: rig.node.paths.chosen.get(C) == Path(PathKind.RELAY, via=B))

    rig.tell(endpoints={})
    await eventually(lambda: rig.node.paths.chosen[C].kind is PathKind.VXLAN)


@pytest.mark.slow
async def test_node_uses_no_relay_that_forms_a_trusted_pair_with_either_end(rig: Rig) -> None:
    """One half of the way would be unencrypted."""
    relayed = Path(PathKind.RELAY, via=B)
    b, c = (Endpoint((), 0, offer=Offer(consent=Consent(packed=other))) for other in (C, B))
    rig.tunnel.silent.add(address(3))
    rig.tell(reaches={B: Reach()}, endpoints={B: b, C: Endpoint((), 0)})
    await eventually(lambda: rig.node.paths.chosen.get(C) == relayed)

    rig.tell(endpoints={B: b, C: c})
    await eventually(lambda: rig.node.paths.chosen[C].kind is PathKind.VXLAN)

    # A node behind NAT stays in this state, and needs its relay.
    rig.node.encryption.trust.decide({B: Trust.ACCEPTED})
    rig.tell(endpoints={})
    await eventually(lambda: rig.node.paths.chosen[C] == relayed)

    rig.node.encryption.trust.decide({B: Trust.AGREED})
    rig.tell()
    await eventually(lambda: rig.node.paths.chosen[C].kind is PathKind.VXLAN)
