"""How a router takes part in a change of the keys of all nodes."""

from __future__ import annotations

import pytest

from services.router.tests.encryption import (
    INNER,
    KEY,
    NEXT_KEY,
    PEER,
    devices,
    ends,
    poll,
    tell_endpoint,
    tell_keys,
)
from services.router.tests.router_world import World
from weave_model.errors import Conflict
from weave_router.core.changes.diff import Add, Change
from weave_router.core.encryption import Mode
from weave_router.core.key_change import MAX_KEY_ROUND, Progress
from weave_router.core.paths import own_encryption
from weave_router.core.state import FdbEntry
from weave_runtime.testing.waiting import eventually


async def test_packets_take_the_new_keys_before_the_old_ones_go(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(own_encryption, "_IN_FLIGHT_S", 0)
    world.kernel.wireguard.answering.add(KEY)
    async with world.router(encryption=Mode.ON) as router:
        tell_endpoint(router, Mode.ON)
        await eventually(lambda: devices(world) == {"weave-wg": True})

        router.driver.rotate_keys()
        await eventually(lambda: devices(world) == {"weave-wg": True, "weave-wg1": False})
        tell_keys(router, KEY, NEXT_KEY, Progress(0, is_changing=True))
        await eventually(lambda: NEXT_KEY in world.kernel.wireguard.tunnels.get("weave-wg1", ()))
        assert not router.node.endpoint().offer.progress.uses_next

        world.kernel.wireguard.answering.add(NEXT_KEY)
        poll(router)
        await eventually(lambda: router.node.endpoint().offer.progress.uses_next)
        assert devices(world) == {"weave-wg": False, "weave-wg1": True}

        tell_keys(router, KEY, NEXT_KEY, Progress(0, is_changing=True, uses_next=True))
        await eventually(lambda: devices(world) == {"weave-wg1": True})
        offer = router.node.endpoint().offer
        assert (offer.key, offer.next_key) == (world.kernel.wireguard.key("weave-wg1"), b"")


async def test_restarted_router_continues_to_change_the_keys(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(own_encryption, "_IN_FLIGHT_S", 0)
    world.kernel.wireguard.answering |= {KEY, NEXT_KEY}
    both = Progress(0, is_changing=True)
    async with world.router(encryption=Mode.ON) as router:
        tell_keys(router, KEY, NEXT_KEY, both)
        await eventually(lambda: devices(world) == {"weave-wg": False, "weave-wg1": True})

    async with world.router(encryption=Mode.ON) as router:
        assert devices(world) == {"weave-wg": False, "weave-wg1": True}
        tell_keys(router, NEXT_KEY, b"", Progress(1))
        await eventually(lambda: devices(world) == {"weave-wg1": True})


async def test_router_that_missed_a_change_of_keys_sends_no_unencrypted_packet(
    world: World,
) -> None:
    world.kernel.wireguard.answering.add(KEY)
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        tell_endpoint(router)
        await eventually(lambda: ends(world) == {INNER})
        world.kernel.applied.clear()

        tell_keys(router, NEXT_KEY, b"", Progress(2))

        def has_changed() -> bool:
            # Other facts may change at any time.
            poll(router)
            router.reconciler.request()
            return devices(world) == {"weave-wg2": True}

        await eventually(has_changed)

    entries = [o.what for o in world.kernel.applied if isinstance(o, Add | Change)]
    assert not [entry for entry in entries if isinstance(entry, FdbEntry)]


async def test_next_change_of_keys_waits_for_the_end_of_the_last_one(world: World) -> None:
    world.kernel.wireguard.answering.add(KEY)
    async with world.router(encryption=Mode.ON) as router:
        router.node.mesh.present = frozenset({PEER})
        tell_endpoint(router, Mode.ON)
        await eventually(lambda: router.node.paths.own.key != b"")
        router.driver.rotate_keys()

        with pytest.raises(Conflict, match="has not finished"):
            router.driver.rotate_keys()

        router.node.paths.own.devices[MAX_KEY_ROUND] = router.node.paths.own.devices[0]
        router.node.paths.own.progress = Progress(MAX_KEY_ROUND)
        with pytest.raises(Conflict, match="at its limit"):
            router.driver.rotate_keys()
