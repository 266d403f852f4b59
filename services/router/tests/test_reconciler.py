"""The loop next to attaches: pods come and go while it reads a simulated kernel."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable
from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from services.router.tests.encryption import play
from services.router.tests.router_world import KEY, POD, WANTED, World, attach
from services.router.tests.worlds import V4
from weave_model.attachment import ContainerId
from weave_model.prefix import Prefix
from weave_router.core.attach.attachments import Attachment
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.rules.connections import Connection
from weave_router.core.state import KernelState
from weave_router.router import Router
from weave_runtime.testing.waiting import eventually

# Fixtures.

_PARTS_OF_A_LOOK = 8


def pod(world: World, number: int) -> Attachment:
    """Another pod with a sandbox of its own."""
    path = f"/run/netns/other{number}"
    world.kernel.sandboxes.by_path.setdefault(path, {})
    key = replace(KEY, container_id=ContainerId(f"other{number}"))
    return replace(WANTED, key=key, addresses=(Prefix.parse(f"10.32.1.{number}"),), netns_path=path)


def during_looks(
    world: World, monkeypatch: pytest.MonkeyPatch, work: Iterable[Coroutine[Any, Any, Any]]
) -> None:
    """Runs one piece of work before each part of the following reads."""
    loop, left, read = asyncio.get_running_loop(), iter(work), world.kernel._read

    def read_later(kind: type[Any]) -> frozenset[Any]:
        each = next(left, None)
        if each is not None:
            asyncio.run_coroutine_threadsafe(each, loop).result(5)
        return read(kind)

    monkeypatch.setattr(world.kernel, "_read", read_later)


async def test_round_keeps_pods_that_appear_while_it_reads(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with world.router() as router:
        wanted = [pod(world, number) for number in range(1, 1 + 2 * _PARTS_OF_A_LOOK)]
        during_looks(world, monkeypatch, [attach(router, each) for each in wanted])
        for _ in range(4):
            await router.reconciler.settled()

        addresses = {address for each in wanted for address in each.addresses}
        assert {binding.address for binding in world.bindings()} == addresses
        assert {str(address) for address in addresses} <= world.routes()
        assert router.node.data_path.drift.entries == []


async def test_attaches_during_each_round_cause_no_endless_rounds(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with world.router() as router:
        reconciler = router.reconciler
        during_looks(world, monkeypatch, (attach(router, pod(world, n)) for n in range(1, 250)))
        wants_more: list[bool] = []
        monkeypatch.setattr(
            reconciler.refusals, "note", lambda _: wants_more.append(reconciler._wake.is_set())
        )

        await reconciler.settled()
        await eventually(lambda: True in wants_more and not wants_more[-1])

        assert len(wants_more) < 10
        monkeypatch.undo()


async def test_round_removes_pods_that_disappear_while_it_reads(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with world.router() as router:
        before = dict(world.kernel.objects)
        wanted = [pod(world, number) for number in range(1, 1 + _PARTS_OF_A_LOOK)]
        for each in wanted:
            await attach(router, each)
        during_looks(world, monkeypatch, [router.attacher.detach(each.key) for each in wanted])
        for _ in range(4):
            await router.reconciler.settled()

        assert world.bindings() == []
        assert world.kernel.objects == before
        assert router.node.data_path.drift.entries == []


async def test_round_keeps_a_pod_that_a_list_of_devices_lacks(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel may skip a device while others come and go."""
    async with world.router() as router:
        await attach(router)
        found = world.kernel.found
        lists = iter([True])

        def lacking(paths: Iterable[str]) -> KernelState:
            state = found(paths)
            if next(lists, False):
                links = frozenset(link for link in state.links if link.alias != str(KEY))
                return replace(state, links=links)
            return state

        monkeypatch.setattr(world.kernel, "found", lacking)
        await router.reconciler.settled()

        assert [binding.address for binding in world.bindings()] == [POD]
        assert str(POD) in world.routes()


async def test_round_is_repeated_after_a_removal(world: World) -> None:
    """The kernel reports only changes by other programs."""
    async with world.router() as router:
        await eventually(partial(_is_idle, router))
        rounds = router.reconciler.rounds

        router.node.mesh.peers = (router.node.mesh.peers or ())[:1]
        router.reconciler.request()

        await eventually(lambda: router.reconciler.rounds >= rounds + 2)


async def test_round_ends_outside_connections_when_a_direct_path_becomes_a_tunnel(
    world: World,
) -> None:
    """They must be masqueraded then: a peer accepts only addresses of pods from a tunnel."""
    outsider, far = Prefix.parse("192.168.60.2"), V4.halves()[1]
    async with world.router() as router:
        play(router, route=Path(PathKind.DIRECT, link="eth0"))
        await router.reconciler.settled()
        pod = Prefix.host(far.family, far.address + 7)
        world.kernel.tracking.connections = {Connection(outsider, pod, pod, outsider)}
        await router.reconciler.settled()
        assert world.kernel.tracking.connections

        play(router, route=Path(PathKind.VXLAN))
        await router.reconciler.settled()

        assert not world.kernel.tracking.connections


async def test_node_is_ready_when_the_kernel_refuses_one_peer(world: World) -> None:
    world.kernel.refuses = lambda operation: (
        "No buffer space available" if "10.99.0.2 on vxlan" in str(operation) else ""
    )
    async with world.router() as router:
        await eventually(lambda: not router.not_ready())

        texts = [problem.text for problem in router.node.problems]
        assert "neighbour 10.99.0.2 on vxlan-6784" in texts[0]
        assert "No buffer space available" in texts[0]
        assert str(V4.halves()[1]) in world.routes()


async def test_node_is_not_ready_when_the_kernel_refuses_objects_of_all_pods(
    world: World,
) -> None:
    world.kernel.refuses = lambda operation: (
        "Operation not supported" if "table inet weave" in str(operation) else ""
    )
    async with world.router() as router:
        for _ in range(3):
            await router.reconciler.settled()

        assert router.not_ready().startswith("the kernel refused: table inet weave")
        assert "Operation not supported" in router.not_ready()


def _is_idle(router: Router) -> bool:
    return not router.reconciler._wake.is_set()
