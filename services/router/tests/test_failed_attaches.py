"""The kernel refuses an attach, or its caller leaves: a failed attach leaves nothing behind."""

from __future__ import annotations

import asyncio
import gc
import logging
from collections.abc import Sequence

import pytest

from services.router.tests.router_world import KEY, POD, SANDBOX, WANTED, World, attach
from weave_router.core.attach.attachments import Phase
from weave_router.core.changes.diff import Add, Operation
from weave_router.core.errors import KernelRefused
from weave_router.core.state import Link, Route
from weave_router.kernel.api import Failed


@pytest.mark.slow
async def test_prepare_removes_the_interface_when_the_port_cannot_open(world: World) -> None:
    async with world.router() as router:
        before = dict(world.kernel.objects)
        world.kernel.refuses = _refuse_pod_route
        with pytest.raises(KernelRefused, match="cannot open the port"):
            await router.attacher.prepare(WANTED, opens=True)

        assert world.kernel.objects == before
        assert world.kernel.sandboxes.by_path[SANDBOX] == {}
        assert len(router.node.attachments) == 0


async def test_prepare_leaves_nothing_when_opening_fails(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply_to_pod = world.kernel.apply_to_pod

    def breaks_off(operations: Sequence[Operation]) -> list[Failed]:
        failed = apply_to_pod(operations)
        if any(isinstance(each, Add) for each in operations):
            raise OSError(105, "No buffer space available")
        return failed

    async with world.router() as router:
        before = dict(world.kernel.objects)
        monkeypatch.setattr(world.kernel, "apply_to_pod", breaks_off)
        with pytest.raises(OSError, match="No buffer space"):
            await router.attacher.prepare(WANTED, opens=True)

        assert world.bindings() == []
        assert world.kernel.objects == before


async def test_prepare_opens_no_port_when_the_caller_has_left(world: World) -> None:
    async with world.router() as router:
        before = dict(world.kernel.objects)
        call = asyncio.create_task(router.attacher.prepare(WANTED, opens=True))
        await asyncio.sleep(0)
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            await call
        await router.attacher.close()

        assert router.node.attachments.get(KEY) is None
        assert world.kernel.objects == before
        assert world.kernel.sandboxes.by_path[SANDBOX] == {}


async def test_repeated_prepare_keeps_a_living_pod_when_the_caller_leaves(world: World) -> None:
    async with world.router() as router:
        await attach(router)
        before = dict(world.kernel.objects)
        call = asyncio.create_task(router.attacher.prepare(WANTED, opens=True))
        await asyncio.sleep(0)
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            await call
        await router.attacher.close()

        assert world.kernel.objects == before
        assert [binding.address for binding in world.bindings()] == [POD]


async def test_prepare_leaves_nothing_when_the_kernel_refuses(world: World) -> None:
    async with world.router() as router:
        before = dict(world.kernel.objects)
        world.kernel.refuses = _refuse_links
        with pytest.raises(KernelRefused):
            await router.attacher.prepare(WANTED)

        assert world.kernel.objects == before
        assert len(router.node.attachments) == 0


@pytest.mark.slow
async def test_activate_closes_the_port_when_the_kernel_refuses(world: World) -> None:
    async with world.router() as router:
        await router.attacher.prepare(WANTED)
        world.kernel.refuses = _refuse_pod_route
        with pytest.raises(KernelRefused, match="cannot open the port"):
            await router.attacher.activate(KEY, 7)

        assert world.bindings() == []


async def test_prepare_continues_when_the_caller_leaves(world: World) -> None:
    async with world.router() as router:
        call = asyncio.create_task(router.attacher.prepare(WANTED))
        await asyncio.sleep(0)
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            await call
        await router.attacher.close()

        record = router.node.attachments.get(KEY)
        assert record is not None
        assert record.phase is Phase.PREPARED
        assert await router.attacher.detach(KEY)


async def test_failure_after_the_caller_left_is_logged_in_one_line(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    lost: list[dict[str, object]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: lost.append(context))
    async with world.router() as router:
        world.kernel.refuses = _refuse_links
        call = asyncio.create_task(router.attacher.prepare(WANTED))
        await asyncio.sleep(0)
        call.cancel()
        await asyncio.wait({call})
        await router.attacher.close()
        gc.collect()

        (record,) = [r for r in caplog.records if r.msg.startswith("request failed after")]
        assert record.levelno == logging.INFO
        assert record.exc_info is None
    assert lost == []


def _refuse_links(operation: Operation) -> str:
    is_pod = isinstance(operation, Add) and isinstance(operation.what, Link)
    return "Operation not permitted" if is_pod else ""


def _refuse_pod_route(operation: Operation) -> str:
    is_route = isinstance(operation, Add) and isinstance(operation.what, Route)
    return "Operation not permitted" if is_route else ""
