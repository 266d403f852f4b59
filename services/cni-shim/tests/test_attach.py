"""The order of an attach, and what happens to attachments that exist."""

from __future__ import annotations

import asyncio
import contextlib
from random import Random

import pytest

from weave_cni_shim.addresses.source import OwnAddresses
from weave_cni_shim.errors import AlreadyAttached
from weave_cni_shim.testing.attaching import KEY, STEPS, World
from weave_cni_shim.testing.fixtures import world
from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.errors import Aborted, Absent, DomainError, NotReady, TimedOut
from weave_model.prefix import Prefix
from weave_runtime.testing.waiting import eventually, in_virtual_time

__all__ = ["world"]


async def test_attach_runs_all_steps_in_order(world: World) -> None:
    attached = await world.start()

    assert tuple(world.stage.calls) == STEPS
    assert str(attached.addresses[0]) == "10.32.0.1/32"
    world.assert_attached()


async def test_policies_are_loaded_while_the_interface_is_made(world: World) -> None:
    add = await world.held_at("router.prepare:before")

    await eventually(lambda: KEY in world.npc.admitted)
    world.stage.release("router.prepare:before")
    await add

    world.assert_attached()


async def test_port_stays_closed_until_its_policies_are_loaded(world: World) -> None:
    add = await world.held_at("npc.admit:after")

    await eventually(lambda: KEY in world.router.ports)
    assert not world.router.ports[KEY].is_open
    assert "router.activate" not in world.stage.calls
    world.stage.release("npc.admit:after")
    await add

    world.assert_attached()


async def test_port_opens_without_another_call_when_policies_are_loaded_first(
    world: World,
) -> None:
    add = await world.held_at("router.prepare:before")

    await eventually(lambda: "router.activate" in world.stage.calls)
    world.stage.release("router.prepare:before")
    await add

    assert tuple(world.stage.calls) == STEPS
    world.assert_attached()


async def test_port_opens_although_the_router_learns_of_its_policies_first(world: World) -> None:
    """Two calls may arrive in another order."""
    world.stage.errors["router.activate:before"] = Absent("not prepared")
    add = await world.held_at("router.prepare:after")

    await eventually(lambda: "router.activate" in world.stage.calls)
    await asyncio.sleep(0)
    del world.stage.errors["router.activate:before"]
    world.stage.release("router.prepare:after")
    await add

    world.assert_attached()


async def test_port_has_the_requested_values_and_the_generation(world: World) -> None:
    await world.start(mtu=1400, mac=b"\x02\0\0\0\0\1")

    port = world.router.ports[KEY].attachment
    assert (port.netns_path, port.mtu, port.mac) == ("/run/netns/c1", 1400, "02:00:00:00:00:01")
    assert port.generation == world.ipam.held[KEY].generation


async def test_prepare_opens_the_port_when_no_policy_controller_runs() -> None:
    world = World(has_npc=False)

    await world.start()

    assert world.stage.calls == ["ipam.allocate", "router.prepare"]
    assert world.router.ports[KEY].is_open


async def test_attach_activates_a_port_that_prepare_left_closed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = World(has_npc=False)
    prepare = world.router_client.prepare
    monkeypatch.setattr(world.router_client, "prepare", lambda port, **_: prepare(port))

    await world.start()

    assert world.stage.calls == ["ipam.allocate", "router.prepare", "router.activate"]
    assert world.router.ports[KEY].is_open


@in_virtual_time
async def test_attach_counts_the_time_that_it_waits_for_another() -> None:
    world = World(timeout_s=60.0)
    world.stage.hold("router.prepare:before")
    first = world.start()
    second = world.start()

    await asyncio.wait({first, second})

    assert isinstance(second.exception(), TimedOut)
    assert asyncio.get_running_loop().time() <= 60.0


async def test_second_attach_fails_and_keeps_the_living_attachment(world: World) -> None:
    """S18."""
    await world.start()

    with pytest.raises(AlreadyAttached, match="weave/c1/eth0 is attached already"):
        await world.start()

    world.assert_attached()


@pytest.mark.parametrize("point", ["ipam.allocate:before", "ipam.allocate:after"])
async def test_second_attach_that_fails_early_keeps_the_living_attachment(
    world: World, point: str
) -> None:
    await world.start()
    world.stage.errors[point] = NotReady("down")

    with pytest.raises(NotReady):
        await world.start()

    world.assert_attached()


async def test_second_attach_keeps_the_living_attachment_without_the_router(world: World) -> None:
    await world.start()
    world.stage.errors["router.attachments:before"] = NotReady("down")

    with pytest.raises(NotReady):
        await world.start()

    world.assert_attached()
    assert world.postponed == []


async def test_attach_continues_after_an_interrupted_attach(world: World) -> None:
    """The daemon stopped between Prepare and Activate, and the runtime tries again."""
    await world.start()
    world.router.ports[KEY].is_open = False
    world.stage.calls.clear()

    await world.start()

    assert world.stage.calls == [
        *("ipam.allocate", "router.attachments", "router.detach"),
        *STEPS[1:],
    ]
    world.assert_attached()


async def test_attach_replaces_an_attachment_without_a_sandbox(world: World) -> None:
    await world.start()
    world.router.ports[KEY].sandbox_exists = False

    await world.start()

    assert world.router.ports[KEY].sandbox_exists


async def test_detach_succeeds_when_repeated(world: World) -> None:
    await world.start()

    await world.detach(netns="/run/netns/c1")
    await world.detach()

    world.assert_empty()


async def test_detach_keeps_another_attachment_with_the_same_address(world: World) -> None:
    """S27."""
    await world.start()
    await world.detach()
    other = AttachmentKey("weave", ContainerId("c2"), "eth0")
    same = OwnAddresses(world.ipam_client, requested=[Prefix.parse("10.32.0.1")])
    await world.start(other, source=same)

    await world.detach()

    assert other in world.ipam.held
    assert world.router.ports[other].is_open


async def test_attach_can_be_retried_when_the_port_disappears(world: World) -> None:
    world.stage.errors["router.activate:before"] = Absent("not prepared")

    with pytest.raises(Aborted):
        await world.start()


async def test_attaches_of_different_keys_run_in_parallel(world: World) -> None:
    first = await world.held_at("router.prepare:before")
    other = AttachmentKey("weave", ContainerId("c2"), "eth0")
    second = world.start(other)
    for _ in range(5):
        await asyncio.sleep(0)
    assert len(world.ipam.held) == 2

    world.stage.release("router.prepare:before")

    await asyncio.gather(first, second)
    assert len(world.router.ports) == 2


async def test_attaches_of_one_key_never_run_in_parallel(world: World) -> None:
    first = await world.held_at("router.prepare:before")
    second = world.start()
    for _ in range(5):
        await asyncio.sleep(0)
    assert world.stage.calls.count("ipam.allocate") == 1

    world.stage.release("router.prepare:before")

    await first
    with pytest.raises(AlreadyAttached):
        await second


@pytest.mark.parametrize("seed", range(5))
async def test_key_is_attached_or_gone_after_random_calls(seed: int) -> None:
    """In the end each key is completely attached or completely gone, in any order of the calls."""
    world = World(has_npc=bool(seed % 2))
    random = Random(seed)
    keys = [AttachmentKey("weave", ContainerId(f"c{n}"), "eth0") for n in range(20)]

    async def life(key: AttachmentKey) -> None:
        add = world.start(key)
        for _ in range(random.randrange(14)):
            await asyncio.sleep(0)
        if random.randrange(2):
            add.cancel()
        delete = asyncio.create_task(world.detach(key))
        with contextlib.suppress(asyncio.CancelledError, DomainError):
            await add
        await delete

    await asyncio.gather(*(life(random.choice(keys)) for _ in range(100)))

    world.assert_empty()
    assert world.stage.calls.count("ipam.allocate") > 50
