"""After a failure at any point of an attach nothing is left."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from weave_cni_shim.core.call import removal
from weave_cni_shim.core.port import Port, PreparedPort
from weave_cni_shim.errors import Superseded
from weave_cni_shim.testing.attaching import KEY, POINTS, STEPS, UNDO, World
from weave_cni_shim.testing.fixtures import world
from weave_model.errors import Aborted, DomainError, NotReady, TimedOut
from weave_runtime.testing.waiting import in_virtual_time

__all__ = ["world"]


@pytest.mark.parametrize(
    ("slow", "failing"), [("npc.admit", "router.prepare"), ("router.prepare", "npc.admit")]
)
async def test_undo_waits_for_both_steps(world: World, slow: str, failing: str) -> None:
    """Otherwise the slower one could leave something behind after its undo."""
    world.stage.errors[f"{failing}:after"] = NotReady("down")
    add = await world.held_at(f"{slow}:before")
    for _ in range(20):
        await asyncio.sleep(0)

    assert failing in world.stage.calls
    assert world.stage.calls[3:] == []
    world.stage.release(f"{slow}:before")
    with pytest.raises(NotReady, match="down"):
        await add

    assert world.stage.calls[3:] == UNDO
    world.assert_empty()


@pytest.mark.parametrize("point", ["router.prepare:before", "router.prepare:after"])
async def test_attach_without_npc_is_undone_when_it_fails(point: str) -> None:
    world = World(has_npc=False)
    world.stage.errors[point] = NotReady("down")

    with pytest.raises(NotReady, match="down"):
        await world.start()

    world.assert_empty()


@pytest.mark.parametrize("point", POINTS)
async def test_attach_undoes_all_earlier_steps_when_one_fails(world: World, point: str) -> None:
    """S22. Also after the effect of a step, because its answer may be lost."""
    world.stage.errors[point] = NotReady("down")

    with pytest.raises(NotReady, match="down"):
        await world.start()

    world.assert_empty()
    assert [call for call in world.stage.calls if call in UNDO] == UNDO
    assert world.postponed == []


@pytest.mark.parametrize("point", POINTS)
async def test_attach_is_undone_when_cancelled(world: World, point: str) -> None:
    add = await world.held_at(point)

    add.cancel()

    with pytest.raises(asyncio.CancelledError):
        await add
    world.assert_empty()
    assert world.postponed == []


@pytest.mark.parametrize("point", POINTS)
@in_virtual_time
async def test_attach_is_undone_when_out_of_time(point: str) -> None:
    world = World(timeout_s=0.02)

    add = await world.held_at(point)

    with pytest.raises(TimedOut, match=r"not finished within 0\.02 s"):
        await add
    world.assert_empty()


@pytest.mark.parametrize("point", POINTS)
async def test_detach_stops_a_running_attach_and_leaves_nothing(world: World, point: str) -> None:
    """S28: the client timed out and cleans up while its ADD is still running here."""
    add = await world.held_at(point)

    await world.detach()

    with pytest.raises(Superseded):
        await add
    world.assert_empty()


@pytest.mark.parametrize("undo_point", [f"{s}:{m}" for s in UNDO for m in ("before", "after")])
async def test_undo_is_never_interrupted(world: World, undo_point: str) -> None:
    """A second cancellation does not interrupt the undo, and a DEL waits for it."""
    world.stage.errors["router.activate:before"] = NotReady("down")
    undoing = world.stage.hold(undo_point)
    add = world.start()
    await undoing.wait()

    add.cancel()
    delete = asyncio.create_task(world.detach())
    for _ in range(5):
        await asyncio.sleep(0)
        add.cancel()
    assert not add.done()
    assert not delete.done()
    world.stage.release(undo_point)

    with pytest.raises(asyncio.CancelledError):
        await add
    await delete
    world.assert_empty()
    # The complete undo, then the complete DEL.
    assert world.stage.calls[len(STEPS) :] == UNDO + UNDO


@pytest.mark.parametrize("failing", UNDO)
async def test_failed_undo_is_stored_for_later(world: World, failing: str) -> None:
    world.stage.errors["router.activate:before"] = NotReady("down")
    world.stage.errors[f"{failing}:before"] = NotReady("gone")

    with pytest.raises(NotReady, match="activation: down"):
        await world.start()

    assert world.postponed == [removal(KEY, "/run/netns/c1")]


async def test_waiting_attach_fails_when_an_earlier_undo_is_stored(world: World) -> None:
    """The stored DEL would remove the new attachment."""
    world.stage.errors["router.activate:before"] = NotReady("down")
    world.stage.errors["router.detach:before"] = NotReady("gone")
    first = await world.held_at("router.prepare:before")
    second = world.start()
    world.stage.release("router.prepare:before")

    with pytest.raises(NotReady, match="activation: down"):
        await first
    world.stage.errors.clear()

    with pytest.raises(Aborted, match="an earlier DEL of weave/c1/eth0 is still waiting"):
        await second
    assert len(world.postponed) == 1


async def test_waiting_attach_fails_when_an_earlier_detach_fails(world: World) -> None:
    """The caller stores a DEL that fails."""
    world.stage.errors["router.detach:after"] = NotReady("gone")
    detaching = world.stage.hold("router.detach:before")
    delete = asyncio.create_task(world.detach())
    await detaching.wait()
    add = world.start()
    world.stage.release("router.detach:before")

    with pytest.raises(NotReady, match="interface: gone"):
        await delete
    world.stage.errors.clear()

    with pytest.raises(Aborted, match="an earlier DEL"):
        await add


async def test_undo_keeps_the_address_while_its_interface_may_exist(world: World) -> None:
    await world.start()
    world.stage.errors["router.detach:before"] = NotReady("down")

    with pytest.raises(NotReady, match="interface: down"):
        await world.detach()

    assert KEY in world.ipam.held
    assert KEY in world.npc.admitted


async def test_undo_that_cannot_be_stored_is_logged(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    world.disk_full = True
    world.stage.errors["router.activate:before"] = NotReady("down")
    world.stage.errors["router.detach:before"] = NotReady("gone")

    with pytest.raises(NotReady):
        await world.start()

    assert "No space left on device" in caplog.text


async def test_attach_is_undone_when_an_answer_is_invalid(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    prepare = world.router_client.prepare

    async def without_gateways(port: Port, *, opens: bool) -> PreparedPort:
        return replace(await prepare(port, opens=opens), gateways=())

    monkeypatch.setattr(world.router_client, "prepare", without_gateways)

    with pytest.raises(DomainError, match="0 gateways"):
        await world.start()

    world.assert_empty()
