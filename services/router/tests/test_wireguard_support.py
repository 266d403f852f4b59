"""WireGuard appears or fails while a router runs, or between two of its starts."""

from __future__ import annotations

import pytest

from services.router.tests.encryption import (
    INNER,
    KEY,
    NEXT_KEY,
    UNDERLAY,
    devices,
    ends,
    path,
    play,
    tell_endpoint,
    tell_keys,
)
from services.router.tests.router_world import World
from weave_router.core.encryption import Mode
from weave_router.core.key_change import Progress
from weave_router.core.paths import device_requests, own_encryption
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Verdict
from weave_runtime.testing.waiting import eventually


async def test_module_is_used_as_soon_as_it_is_loaded(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(device_requests, "_ASK_S", 0.0)
    world.kernel.wireguard.is_possible = False
    async with world.router(encryption=Mode.ON) as router:
        world.kernel.wireguard.is_possible = True
        world.kernel.wireguard.answering.add(KEY)
        tell_endpoint(router, Mode.ON)

        await eventually(lambda: ends(world) == {INNER} and not router.not_ready())


async def test_missing_module_is_no_problem_after_a_change_to_off(world: World) -> None:
    world.kernel.wireguard.is_possible = False
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        tell_endpoint(router)

        router.driver.choose_mode(Mode.OFF)

        await eventually(lambda: not list(router.node.problems))


async def leave_a_device(world: World, mode: Mode) -> None:
    """A router encrypts, changes to this mode, and ends."""
    world.kernel.wireguard.answering.add(KEY)
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        tell_endpoint(router)
        await eventually(lambda: ends(world) == {INNER})
        router.driver.choose_mode(mode)
        await eventually(lambda: router.node.paths.applied.stored.mode is mode)


async def test_device_of_a_removed_sleeve_does_not_freeze_the_routes(world: World) -> None:
    await leave_a_device(world, Mode.OFF)
    world.kernel.wireguard.is_possible = False

    async with world.router() as router:
        await eventually(lambda: not devices(world))

        assert router.node.inputs().settled_paths is not None
        assert ends(world) == {UNDERLAY}


async def test_node_that_is_off_does_not_wait_for_a_dead_sleeve(world: World) -> None:
    await leave_a_device(world, Mode.OFF)
    world.kernel.wireguard.fault = "no process"

    async with world.router() as router:
        await eventually(lambda: router.node.inputs().settled_paths is not None)

        assert not list(router.node.problems)


async def test_node_is_not_ready_while_its_packets_enter_a_dead_device(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(own_encryption, "PATIENCE_S", 3600.0)
    monkeypatch.setattr(device_requests, "_IDLE_S", 3600.0)
    await leave_a_device(world, Mode.PERMISSIVE)
    world.kernel.wireguard.fault = "no process"

    async with world.router(encryption=Mode.PERMISSIVE) as router:
        tell_endpoint(router)
        await eventually(lambda: world.kernel.wireguard.failures > 2)
        # A living sleeve needs a second to find the new router.
        assert not list(router.node.problems)

        monkeypatch.setattr(own_encryption, "PATIENCE_S", 0.0)
        await eventually(lambda: router.not_ready().startswith("no packets pass to other nodes"))
        assert ends(world) == {INNER}

        world.kernel.wireguard.fault = ""
        await eventually(lambda: not router.not_ready())


async def test_broken_device_for_the_next_keys_does_not_freeze_the_routes(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(own_encryption, "PATIENCE_S", 0.0)
    world.kernel.wireguard.answering.add(KEY)
    world.kernel.wireguard.broken.add("weave-wg1")
    async with world.router(encryption=Mode.ON) as router:
        tell_endpoint(router, Mode.ON)
        await eventually(lambda: ends(world) == {INNER})
        router.driver.rotate_keys()
        await eventually(lambda: len(devices(world)) == 2)

    async with world.router(encryption=Mode.ON) as router:
        tell_endpoint(router, Mode.ON)
        await eventually(lambda: router.node.inputs().settled_paths is not None)

        (problem,) = router.node.problems
        assert problem.text.startswith("the keys cannot change")

        # The peer has finished the change, so its old device is gone.
        tell_keys(router, NEXT_KEY, b"", Progress(1))
        await eventually(lambda: router.not_ready().startswith("no packets pass"))


async def test_packets_return_to_the_old_keys_of_a_peer_without_its_next_device(
    world: World,
) -> None:
    world.kernel.wireguard.answering |= {KEY, NEXT_KEY}
    changing = Progress(0, is_changing=True)
    async with world.router(encryption=Mode.ON) as router:
        tell_keys(router, KEY, NEXT_KEY, changing)
        await eventually(lambda: devices(world) == {"weave-wg": False, "weave-wg1": True})

        tell_keys(router, KEY, b"", changing)

        await eventually(lambda: devices(world) == {"weave-wg": True, "weave-wg1": False})


async def test_search_stays_where_a_path_that_is_down_answers_again(world: World) -> None:
    """A path that has failed often must answer for up to 12 s before it is up."""
    world.kernel.wireguard.answering.add(KEY)
    async with world.router(encryption=Mode.ON) as router:
        tell_endpoint(router, Mode.ON)
        await eventually(lambda: path(router).health.is_encrypted)
        tunnels = world.kernel.wireguard.tunnels

        play(router, Verdict(State.DOWN, is_in_doubt=True))
        await eventually(lambda: tunnels["weave-wg"][KEY].is_silent)

        play(router, Verdict(State.DOWN))
        await eventually(lambda: not tunnels["weave-wg"][KEY].is_silent)


async def test_new_option_on_is_not_ready_before_the_node_has_a_key(world):
    """A rollout would go on to the next node."""
    async with world.router(encryption=Mode.OFF) as router:
        tell_endpoint(router)
        await eventually(lambda: not router.not_ready())

    async with world.router(encryption=Mode.ON) as router:
        assert "waiting for a WireGuard device" in router.not_ready()
        tell_endpoint(router)
        await eventually(lambda: not router.not_ready())

        assert router.node.paths.own.key
