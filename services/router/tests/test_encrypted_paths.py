"""When a router sends encrypted packets, over a played kernel."""

from __future__ import annotations

import threading
from collections.abc import Sequence
from dataclasses import dataclass, field

import pytest

from services.router.tests.encryption import (
    INNER,
    KEY,
    PEER,
    UNDERLAY,
    ends,
    path,
    poll,
    tell_endpoint,
)
from services.router.tests.router_world import OVERLAY, SECRET, World
from services.router.tests.worlds import NAMES
from weave.router.v1.router_pb2 import PATH_KIND_SLEEVE
from weave_model.prefix import Prefix
from weave_router.checks.tunnel_check import outer_ports
from weave_router.core.changes.diff import Add, Change, Operation
from weave_router.core.encryption import Mode, Offer, Stage
from weave_router.core.paths import device_requests
from weave_router.core.planner.inputs import Endpoint, Peer
from weave_router.core.rules.closed_ports import TUNNEL_PORT, WIREGUARD_PORTS
from weave_router.core.state import FdbEntry
from weave_router.core.underlay import Uplink
from weave_router.kernel.api import Failed
from weave_router.node import documents
from weave_router.service.servicer import write_path
from weave_router.testing.host import FakeHost
from weave_router.testing.kernel import FakeKernel
from weave_runtime.testing.store import MemoryBackend
from weave_runtime.testing.waiting import eventually

BLOCK = Prefix.parse("10.40.0.0/13")


async def test_packets_are_encrypted_as_soon_as_the_peer_answers(world: World) -> None:
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        tell_endpoint(router)
        await eventually(lambda: path(router).stage is Stage.TRY)
        await router.reconciler.settled()
        assert ends(world) == {UNDERLAY}
        assert not path(router).health.is_encrypted

        world.kernel.wireguard.answering.add(KEY)
        await eventually(lambda: ends(world) == {INNER})

        routes = {route.destination: route for route in world.kernel.found(()).routes}
        assert routes[INNER].link == "weave-wg"
        assert routes[INNER].source == OVERLAY
        await eventually(lambda: not router.node.endpoint().sends_clear)
        status = path(router).health
        assert status.is_encrypted


@dataclass
class HeldKernel(FakeKernel):
    """Changes wait until a test allows them."""

    may_change: threading.Event = field(default_factory=threading.Event)

    def apply(self, operations: Sequence[Operation]) -> list[Failed]:
        assert self.may_change.wait(10)
        return super().apply(operations)


async def test_path_is_called_sleeve_if_a_process_encrypts(world: World) -> None:
    world.kernel.wireguard.is_process = True
    world.kernel.wireguard.answering.add(KEY)
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        assert path(router).wireguard is None

        tell_endpoint(router)

        await eventually(
            lambda: write_path(router.node, PEER, path(router)).kind == PATH_KIND_SLEEVE
        )


async def test_kernel_adds_the_headers_of_vxlan_until_the_process_has_seen_them(
    world: World,
) -> None:
    """Without them the peer drops relayed packets, and those from outside the pod range."""
    wireguard = world.kernel.wireguard
    wireguard.is_process = True
    wireguard.answering.add(KEY)
    wireguard.without_headers.add("weave-wg")

    def device_of_block() -> str:
        routes = world.kernel.found(()).routes
        return next(route.link for route in routes if route.destination == BLOCK)

    async with world.router(encryption=Mode.PERMISSIVE) as router:
        tell_endpoint(router)
        await eventually(lambda: not router.node.endpoint().sends_clear)
        assert device_of_block() == "vxlan-6784"

        wireguard.without_headers.clear()
        poll(router)

        await eventually(lambda: device_of_block() == "weave-wg")


async def test_problems_of_tunnels_name_the_ports_in_use(world: World) -> None:
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        assert outer_ports(router.node) == [TUNNEL_PORT]

        world.kernel.wireguard.answering.add(KEY)
        tell_endpoint(router)

        await eventually(lambda: outer_ports(router.node) == [WIREGUARD_PORTS[0]])


async def test_other_nodes_are_told_only_what_the_kernel_does() -> None:
    """They may refuse unencrypted packets from then on."""
    kernel = HeldKernel(host=FakeHost([Uplink(Prefix.parse("10.99.0.1"), "eth0", 1500)]))
    kernel.may_change.set()
    kernel.wireguard.answering.add(KEY)
    world = World(kernel, MemoryBackend())
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        await router.reconciler.settled()
        kernel.may_change.clear()
        tell_endpoint(router)
        await eventually(lambda: path(router).stage is Stage.SEND)
        assert router.node.endpoint().sends_clear

        kernel.may_change.set()
        await eventually(lambda: not router.node.endpoint().sends_clear)
        assert ends(world) == {INNER}


async def test_restarted_router_sends_no_unencrypted_packet(world: World) -> None:
    world.kernel.wireguard.answering.add(KEY)
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        tell_endpoint(router)
        await eventually(lambda: ends(world) == {INNER})
    world.kernel.applied.clear()
    world.kernel.wireguard.answering.clear()

    async with world.router(encryption=Mode.PERMISSIVE) as router:
        await router.reconciler.settled()
        assert ends(world) == {INNER}
        tell_endpoint(router)
        await eventually(lambda: path(router).stage is Stage.SEND)
        await router.reconciler.settled()

    assert ends(world) == {INNER}
    entries = [o.what for o in world.kernel.applied if isinstance(o, Add | Change)]
    assert not [entry for entry in entries if isinstance(entry, FdbEntry)]


async def test_restarted_router_publishes_nothing_before_it_knows_its_key(world: World) -> None:
    """Other nodes would take a document without a key for the end of encryption."""
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        tell_endpoint(router)
        await eventually(lambda: router.node.paths.own.key != b"")

    async with world.router(encryption=Mode.PERMISSIVE) as router:
        await router.reconciler.settled()
        assert documents.endpoint(router.node) is None

        tell_endpoint(router)
        await eventually(lambda: documents.endpoint(router.node) is not None)
        assert router.node.endpoint().offer == Offer(
            Mode.PERMISSIVE, world.kernel.wireguard.key("weave-wg"), secret_ids=(SECRET.id,)
        )


async def test_strict_router_has_no_way_to_a_peer_without_a_key(world: World) -> None:
    async with world.router(encryption=Mode.ON) as router:
        assert ends(world) == set()

        tell_endpoint(router, Mode.OFF, b"")
        await router.reconciler.settled()
        assert ends(world) == set()

        tell_endpoint(router)
        await eventually(lambda: ends(world) == {INNER})


async def test_overlay_address_of_another_peer_is_not_believed(world: World) -> None:
    async with world.router(encryption=Mode.ON) as router:
        offer = Offer(Mode.ON, KEY, secret_ids=(SECRET.id,))
        router.node.learn_endpoints({PEER: Endpoint((OVERLAY,), 1390, offer=offer)})
        poll(router)
        await eventually(lambda: KEY in world.kernel.wireguard.tunnels.get("weave-wg", ()))
        await router.reconciler.settled()

        assert ends(world) == set()


async def test_peer_cannot_get_the_packets_for_the_overlay_address_of_another_one(
    world: World,
) -> None:
    """WireGuard gives an address to the peer with the most specific range. VXLAN sends all packets
    for the pods of a node to its overlay address."""
    thief, key, outer = NAMES[2], b"t" * 32, Prefix.parse("10.99.0.3")
    async with world.router(encryption=Mode.ON) as router:
        mesh = router.node.mesh
        mesh.peers = (*(mesh.peers or ()), Peer(thief, (outer, INNER)))
        offers = {
            PEER: Offer(Mode.ON, KEY, secret_ids=(SECRET.id,)),
            thief: Offer(Mode.ON, key, secret_ids=(SECRET.id,)),
        }
        router.node.learn_endpoints(
            {peer: Endpoint((INNER,), 1390, offer=offer) for peer, offer in offers.items()}
        )
        poll(router)
        await eventually(lambda: key in world.kernel.wireguard.tunnels.get("weave-wg", ()))

        assert world.kernel.wireguard.tunnels["weave-wg"][key].underlay == (outer,)


@pytest.mark.parametrize("mode", [Mode.PERMISSIVE, Mode.ON])
async def test_kernel_without_wireguard_is_reported(world: World, mode: Mode) -> None:
    world.kernel.wireguard.is_possible = False
    async with world.router(encryption=mode) as router:
        tell_endpoint(router)
        await router.reconciler.settled()
        (problem,) = router.node.problems

        assert "the kernel has no WireGuard" in problem.text
        assert "WEAVE_ENCRYPTION=off" in problem.text
        assert ("no WireGuard" in router.not_ready()) is (mode is Mode.ON)
        assert ends(world) == ({UNDERLAY} if mode is Mode.PERMISSIVE else set())


@pytest.mark.parametrize("mode", [Mode.OFF, Mode.PERMISSIVE])
@pytest.mark.parametrize("peers", [1, 2])
async def test_strict_peer_gets_no_unencrypted_packets(
    world: World, mode: Mode, peers: int
) -> None:
    """The node stays ready unless most of its peers are strict."""
    world.kernel.wireguard.is_possible = False
    async with world.router(encryption=mode) as router:
        router.node.mesh.present = frozenset(NAMES[1 : 1 + peers])

        tell_endpoint(router, Mode.ON)

        await eventually(lambda: any("only encrypted" in p.text for p in router.node.problems))
        await eventually(lambda: not ends(world))
        assert ("only encrypted" in router.not_ready()) is (peers == 1)

        tell_endpoint(router, Mode.PERMISSIVE)

        await eventually(lambda: ends(world) == {UNDERLAY} and not router.node.problems.stopping())


async def test_restart_brings_no_tunnel_to_a_strict_peer_back(world: World) -> None:
    async with world.router() as router:
        tell_endpoint(router, Mode.ON)
        await eventually(lambda: not ends(world))

    async with world.router() as router:
        router.node.learn_endpoints({})
        await router.reconciler.settled()

        assert not ends(world)
        assert "only encrypted" in path(router).health.error


async def test_nothing_is_encrypted_without_a_secret(world: World) -> None:
    world.kernel.wireguard.answering.add(KEY)
    async with world.router(encryption=Mode.PERMISSIVE, knows=False) as router:
        await world.tell(router, secrets=())
        tell_endpoint(router)
        await eventually(lambda: any("no secret" in p.text for p in router.node.problems))
        await router.reconciler.settled()

        assert ends(world) == {UNDERLAY}
        assert router.node.endpoint().offer.key == b""


async def test_unencrypted_packets_come_back_when_the_peer_is_off(world: World) -> None:
    world.kernel.wireguard.answering.add(KEY)
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        tell_endpoint(router)
        await eventually(lambda: ends(world) == {INNER})

        tell_endpoint(router, Mode.OFF)

        await eventually(lambda: ends(world) == {UNDERLAY})


async def test_strict_node_is_ready_when_the_other_nodes_have_answered(world: World) -> None:
    async with world.router(encryption=Mode.ON) as router:
        router.node.mesh.present = frozenset({PEER})
        tell_endpoint(router, Mode.ON)
        await eventually(lambda: KEY in world.kernel.wireguard.tunnels.get("weave-wg", ()))
        await router.reconciler.settled()
        assert "first encrypted packets" in router.not_ready()

        world.kernel.wireguard.answering.add(KEY)
        await eventually(lambda: not router.not_ready())


async def test_strict_node_does_not_wait_forever(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(device_requests, "_OPEN_S", 0)
    async with world.router(encryption=Mode.ON) as router:
        router.node.mesh.present = frozenset({PEER})
        tell_endpoint(router, Mode.ON)

        await eventually(lambda: not router.not_ready())


@pytest.mark.parametrize("mode", [Mode.OFF, Mode.PERMISSIVE])
@pytest.mark.parametrize("secrets", [None, (SECRET,)])
async def test_new_node_sends_no_plaintext_before_it_knows_the_mode_of_a_peer(world, mode, secrets):
    async with world.router(encryption=mode, knows=False) as router:
        await world.tell(router, secrets)
        assert not ends(world)

        tell_endpoint(router, Mode.OFF)

        await eventually(lambda: ends(world) == {UNDERLAY})


async def test_node_that_ran_unencrypted_waits_for_no_mode(world):
    async with world.router(knows=False) as router:
        await world.tell(router, secrets=())

    async with world.router() as router:
        router.node.mesh.peers += (Peer(NAMES[2], (Prefix.parse("10.99.0.3"),)),)
        await router.reconciler.settled()

        assert len(world.kernel.found(()).fdb) == 2


@pytest.mark.parametrize("secrets", [(), (SECRET,)])
async def test_fdb_entry_that_was_deleted_while_the_router_was_down_returns(world, secrets):
    """gossip may not have the document of the peer."""
    async with world.router() as router:
        tell_endpoint(router, Mode.OFF)
        await eventually(lambda: ends(world))
    (entry,) = world.kernel.found(()).fdb
    del world.kernel.objects[FdbEntry, entry.key]

    async with world.router(knows=False) as router:
        router.node.learn_endpoints({})
        await world.tell(router, secrets)

        assert ends(world) == {UNDERLAY}
