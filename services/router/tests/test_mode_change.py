"""A router changes to the mode that was chosen for all nodes, over a played kernel."""

from __future__ import annotations

import time
from dataclasses import replace

import pytest

from services.router.tests.encryption import KEY, PEER, ends, path, poll
from services.router.tests.router_world import SECRET, World
from services.router.tests.worlds import V4
from weave_model.errors import Conflict, NotReady
from weave_model.prefix import Family, Prefix
from weave_model.ring import RingView
from weave_router.core.chosen_mode import Choice
from weave_router.core.encryption import Mode, Offer
from weave_router.core.planner.inputs import Endpoint
from weave_router.core.settings import Settings
from weave_router.core.underlay import Uplink
from weave_router.node.documents import endpoint
from weave_router.router import Router
from weave_router.testing.host import FakeHost
from weave_router.testing.kernel import FakeKernel
from weave_runtime.testing.store import MemoryBackend
from weave_runtime.testing.waiting import eventually

# Fixture.

INNER = Prefix.parse("10.40.0.1")
UNDERLAY = Prefix.parse("10.99.0.2")


def tell(
    router: Router, mode: Mode, *, sends_clear: bool = True, choice: Choice | None = None
) -> None:
    """What gossip tells of the peer's router."""
    offer = Offer(mode, KEY if mode is not Mode.OFF else b"", secret_ids=(SECRET.id,))
    endpoint = Endpoint((INNER,), 1390, offer=offer, sends_clear=sends_clear, choice=choice)
    router.node.learn_endpoints({PEER: endpoint})
    poll(router)
    router.reconciler.request()


async def until_mode(router: Router, mode: Mode) -> None:
    await eventually(lambda: router.node.paths.own.mode is mode)


async def test_running_router_changes_to_on_when_no_node_sends_unencrypted_packets(
    world: World,
) -> None:
    world.kernel.wireguard.answering.add(KEY)
    async with world.router() as router:
        tell(router, Mode.OFF)
        router.driver.choose_mode(Mode.ON)
        await until_mode(router, Mode.PERMISSIVE)
        choice = router.node.endpoint().choice

        tell(router, Mode.PERMISSIVE, choice=choice)
        await eventually(lambda: ends(world) == {INNER})
        await router.reconciler.settled()
        assert router.node.paths.own.mode is Mode.PERMISSIVE

        tell(router, Mode.PERMISSIVE, sends_clear=False, choice=choice)
        await until_mode(router, Mode.ON)


async def test_router_goes_off_when_no_node_refuses_unencrypted_packets(world: World) -> None:
    world.kernel.wireguard.answering.add(KEY)
    async with world.router(encryption=Mode.ON) as router:
        tell(router, Mode.ON, sends_clear=False)
        await eventually(lambda: ends(world) == {INNER})

        choice = Choice(1, Mode.OFF)
        tell(router, Mode.ON, sends_clear=False, choice=choice)
        await until_mode(router, Mode.PERMISSIVE)
        await router.reconciler.settled()
        assert ends(world) == {INNER}

        tell(router, Mode.PERMISSIVE, sends_clear=False, choice=choice)
        await until_mode(router, Mode.OFF)
        await eventually(lambda: ends(world) == {UNDERLAY})


async def test_late_document_of_an_earlier_choice_brings_no_unencrypted_packets_back(
    world: World,
) -> None:
    world.kernel.wireguard.answering.add(KEY)
    async with world.router() as router:
        tell(router, Mode.PERMISSIVE, sends_clear=False)
        router.driver.choose_mode(Mode.PERMISSIVE)
        await eventually(lambda: ends(world) == {INNER})

        # A node that goes off keeps its device, and so its key.
        late = Endpoint((INNER,), 1390, offer=Offer(Mode.OFF, KEY), choice=Choice(1, Mode.OFF))
        router.node.learn_endpoints({PEER: late})
        poll(router)
        await router.reconciler.settled()

        assert ends(world) == {INNER}


async def test_restarted_router_keeps_the_mode_until_its_option_changes(world: World) -> None:
    world.kernel.wireguard.answering.add(KEY)
    async with world.router() as router:
        tell(router, Mode.PERMISSIVE, sends_clear=False)
        router.driver.choose_mode(Mode.ON)
        await until_mode(router, Mode.ON)

    async with world.router() as router:
        assert router.node.paths.own.mode is Mode.ON
        tell(router, Mode.ON, sends_clear=False)
        await router.reconciler.settled()
        assert router.node.paths.own.chosen is Mode.ON

    async with world.router(encryption=Mode.PERMISSIVE) as router:
        assert router.node.paths.own.mode is Mode.ON
        tell(router, Mode.ON, sends_clear=False)
        await until_mode(router, Mode.PERMISSIVE)


async def test_node_that_encrypts_does_without_direct_paths(world: World) -> None:
    """An operator may turn them on later, while the option for the mode still says `off`."""
    world.kernel.wireguard.answering.add(KEY)
    async with world.router() as router:
        tell(router, Mode.PERMISSIVE, sends_clear=False)
        router.driver.choose_mode(Mode.PERMISSIVE)
        await until_mode(router, Mode.PERMISSIVE)
        node = router.node
        node.settings = Settings(ipalloc_range=(V4,), direct=True)
        node.learn_endpoints({PEER: replace(node.mesh.endpoints[PEER], is_direct=True)})

        assert not path(router).accepts_direct
        assert not node.endpoint().is_direct

        tell(router, Mode.OFF, choice=Choice(int(time.time() * 1000) + 1000, Mode.OFF))
        await until_mode(router, Mode.OFF)
        assert node.endpoint().is_direct


async def test_choice_from_the_far_future_is_ignored(world: World) -> None:
    """Otherwise one node could end all further choices, even after it was removed."""
    async with world.router() as router:
        tell(router, Mode.PERMISSIVE, choice=Choice((1 << 64) - 1, Mode.OFF))

        router.driver.choose_mode(Mode.PERMISSIVE)

        await until_mode(router, Mode.PERMISSIVE)
        await eventually(lambda: endpoint(router.node) is not None)


async def test_choice_is_refused_while_the_node_cannot_encrypt(world: World) -> None:
    async with world.router() as router:
        with pytest.raises(NotReady, match="other nodes are not known"):
            router.driver.choose_mode(Mode.ON)

        tell(router, Mode.OFF)
        router.node.mesh.secrets = ()
        with pytest.raises(Conflict, match="WEAVE_PASSWORD"):
            router.driver.choose_mode(Mode.ON)

        router.node.settings = Settings(ipalloc_range=(V4,), direct=True)
        with pytest.raises(Conflict, match="`direct`"):
            router.driver.choose_mode(Mode.ON)


def narrow_world() -> World:
    """The underlay leaves 1,300 bytes without encryption, and 1,240 with it."""
    uplink = Uplink(Prefix.parse("10.99.0.1"), "eth0", 1350)
    return World(FakeKernel(host=FakeHost([uplink])), MemoryBackend())


def add_ipv6(router: Router) -> None:
    rings = router.node.mesh.rings or {}
    router.node.mesh.rings = {**rings, Family.IPV6: RingView(Prefix.parse("fd00:32::/64"), ())}


async def test_node_stays_off_if_encryption_leaves_too_little_for_ipv6() -> None:
    async with narrow_world().router() as router:
        add_ipv6(router)
        tell(router, Mode.OFF)
        with pytest.raises(Conflict, match=r"MTU of 1240, and IPv6 needs 1280: .* by 40 bytes"):
            router.driver.choose_mode(Mode.ON)

        tell(router, Mode.PERMISSIVE, choice=Choice(1, Mode.ON))
        await eventually(lambda: any("MTU of 1240" in p.text for p in router.node.problems))

        assert router.node.paths.own.mode is Mode.OFF
        assert router.node.lacks() == ""


async def test_strict_node_is_not_ready_if_encryption_leaves_too_little_for_ipv6() -> None:
    async with narrow_world().router(encryption=Mode.ON) as router:
        add_ipv6(router)

        assert router.not_ready().startswith("encryption leaves an MTU of 1240")


async def test_node_stays_off_if_no_range_has_the_family_of_its_tunnels(world: World) -> None:
    """A tunnel inside WireGuard would have no address to end at."""
    async with world.router() as router:
        router.node.own.underlay = (Prefix.parse("fd99::1"),)
        tell(router, Mode.OFF)
        with pytest.raises(Conflict, match="tunnels over IPv6 need an IPv6 range"):
            router.driver.choose_mode(Mode.ON)

        tell(router, Mode.PERMISSIVE, choice=Choice(1, Mode.ON))
        await eventually(lambda: any("need an IPv6 range" in p.text for p in router.node.problems))

        assert router.node.paths.own.mode is Mode.OFF


@pytest.mark.parametrize("option", [Mode.OFF, Mode.ON])
@pytest.mark.parametrize("obstacle", ["load the module", "MTU of 1240"])
async def test_upgrade_to_on_leaves_a_node_that_cannot_encrypt_not_ready(
    option: Mode, obstacle: str
) -> None:
    """Otherwise the rollout would end well, with unencrypted packets. A node with the former option
    stays ready, because its own upgrade may bring sleeve."""
    world = narrow_world()
    world.kernel.wireguard.is_possible = False
    async with world.router() as router:
        tell(router, Mode.OFF)
        await router.reconciler.settled()

    async with world.router(encryption=option) as router:
        if "MTU" in obstacle:
            add_ipv6(router)
        tell(router, Mode.PERMISSIVE, choice=Choice(1, Mode.ON))
        await eventually(lambda: any(obstacle in p.text for p in router.node.problems))

        assert router.node.paths.own.mode is not Mode.ON
        assert (obstacle in router.not_ready()) is (option is Mode.ON)

        router.driver.choose_mode(Mode.OFF)
        poll(router)
        await eventually(lambda: obstacle not in router.not_ready())
