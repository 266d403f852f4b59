"""The whole router with a simulated kernel: start, restart, reset."""

from __future__ import annotations

import asyncio
import errno
from dataclasses import replace

import pytest

from services.router.tests.encryption import path, tell_endpoint
from services.router.tests.router_world import (
    KEY,
    OVERLAY,
    POD,
    SANDBOX,
    UNDERLAY,
    WANTED,
    World,
    attach,
)
from services.router.tests.worlds import NAMES, SELF, V4
from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.errors import DomainError, NotReady
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core.attach.attachments import Phase, Standing
from weave_router.core.encryption import Mode
from weave_router.core.errors import NoEntry
from weave_router.core.planner.inputs import Peer
from weave_router.core.rules.connections import Connection
from weave_router.core.state import KernelState
from weave_router.service.servicer import write_path
from weave_runtime.testing.store import MemoryBackend


async def test_router_is_ready_after_the_routes_to_all_peers_exist(world: World) -> None:
    lower, upper = V4.halves()
    async with world.router(knows=False) as router:
        node = router.node
        node.own.name, node.own.underlay = SELF, (UNDERLAY,)
        await router.host.find_uplinks()
        await router.reconciler.settled()
        assert "overlay address" in router.not_ready()

        node.own.overlay = (OVERLAY,)
        await router.reconciler.settled()
        assert "peers" in router.not_ready()

        other = Peer(NAMES[1], (Prefix.parse("10.99.0.2"),))
        node.mesh.learn_peers([Peer(SELF, (UNDERLAY,)), other])
        await router.reconciler.settled()
        assert "ring" in router.not_ready()

        blocks = (OwnedBlock(lower, SELF), OwnedBlock(upper, NAMES[1]))
        node.mesh.learn_rings({Family.IPV4: RingView(V4, blocks)})
        assert "being set up" in router.not_ready()
        await router.reconciler.settled()
        assert router.not_ready() == ""
        assert str(upper) in world.routes()


async def test_restart_keeps_the_tunnel_to_an_owner_that_gossip_has_forgotten(world: World) -> None:
    async with world.router() as router:
        tell_endpoint(router, Mode.OFF)
        await router.reconciler.settled()
        rings, before = router.node.mesh.rings, world.kernel.found(())
    async with world.router(knows=False) as router:
        await router.host.find_uplinks()
        router.node.mesh.learn_peers([Peer(SELF, (UNDERLAY,))])
        await router.reconciler.settled()
        assert world.kernel.found(()).sets["peers4"] == before.sets["peers4"]

        router.node.mesh.learn_rings(rings)
        router.node.on_change()
        await router.reconciler.settled()
        after = world.kernel.found(())
        assert (after.routes, after.fdb) == (before.routes, before.fdb)

        router.node.mesh.learn_rings({Family.IPV4: RingView(V4, (OwnedBlock(V4, SELF),))})
        await router.reconciler.settled()
        assert not world.kernel.found(()).fdb


async def test_restart_puts_no_dead_pod_into_another_sandbox(world: World) -> None:
    async with world.router() as router:
        await attach(router)
    world.kernel.remove_sandbox(SANDBOX)
    world.kernel.sandboxes.by_path[SANDBOX] = {}
    world.kernel.sandboxes.sources.clear()

    async with world.router() as router:
        [dead] = router.node.attachments

        assert await router.check.standing([dead]) == {KEY: Standing.DEAD}
        assert await router.check.attached_in(SANDBOX) == []
        assert world.kernel.sandboxes.sources == {}
        with pytest.raises(DomainError, match="does not exist"):
            await router.sandboxes.repairs.repair(dead)
        assert world.kernel.sandboxes.by_path[SANDBOX] == {}
        other = replace(WANTED, key=AttachmentKey("weave", ContainerId("c2"), "eth0"))
        await attach(router, other)
        assert [record.key for record in await router.check.attached_in(SANDBOX)] == [other.key]


async def test_router_keeps_pods_when_sandboxes_cannot_be_entered(
    world: World, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def shut(*_: object) -> None:
        raise NoEntry("Too many open files")

    async with world.router() as router:
        await attach(router)
    with monkeypatch.context() as patch:
        for name in ("identify", "inspect", "sandbox_events"):
            patch.setattr(world.kernel, name, shut)
        patch.setattr(world.kernel, "pods", list)
        async with world.router() as router:
            [record] = router.node.attachments
            world.kernel.detach(record.link)

            assert await router.check.standing([record]) == {KEY: Standing.WITHOUT_LINK}
            with pytest.raises(NotReady, match="Too many open files"):
                await router.attacher.prepare(WANTED)
    assert f"cannot watch the sandbox of {KEY}: Too many open files" in caplog.text


async def test_pod_without_its_interface_is_not_dead(world: World) -> None:
    async with world.router() as router:
        await attach(router)
        [record] = router.node.attachments
        world.kernel.detach(record.link)

        assert await router.check.standing([record]) == {KEY: Standing.WITHOUT_LINK}


@pytest.mark.parametrize("loses_state", [False, True])
async def test_restart_changes_nothing_in_the_kernel(world: World, *, loses_state: bool) -> None:
    async with world.router() as router:
        await attach(router)
        await router.reconciler.settled()
    before = dict(world.kernel.objects)
    world.kernel.applied.clear()
    if loses_state:
        world.backend = MemoryBackend()

    async with world.router() as router:
        record = router.node.attachments.get(KEY)
        assert record is not None
        assert (record.phase, record.attachment.netns_path) == (Phase.ACTIVE, SANDBOX)
        assert [str(operation) for operation in world.kernel.applied] == []
    assert world.kernel.objects == before


async def test_port_stays_open_after_a_crash_before_its_record_was_written(world: World) -> None:
    async with world.router() as router:
        await router.attacher.prepare(WANTED)
        while not any(key.startswith("attachment/") for key in world.backend.entries):  # noqa: ASYNC110
            await asyncio.sleep(0)
        written = dict(world.backend.entries)
        await router.attacher.activate(KEY, 7)
    world.backend = MemoryBackend(written)

    async with world.router() as router:
        record = router.node.attachments.get(KEY)
        assert record is not None
        assert record.phase is Phase.ACTIVE
        assert [b.address for b in world.bindings()] == [POD]
        assert str(POD) in world.routes()


async def test_detached_pod_stays_detached_after_a_crash(world: World) -> None:
    """Its sandbox may still exist. A restored interface would have a released address, and no
    policies."""
    async with world.router() as router:
        await attach(router)
        await router.attacher.detach(KEY)
        written = dict(world.backend.entries)
    world.backend = MemoryBackend(written)

    async with world.router() as router:
        assert list(router.node.attachments) == []


async def test_prepare_works_after_a_restart_without_ipam_and_gossip(world: World) -> None:
    async with world.router() as router:
        await router.reconciler.settled()
    before = world.routes()

    async with world.router(knows=False) as router:
        await router.reconciler.settled()
        assert world.routes() == before
        assert router.not_ready() == ""

        await attach(router)
        assert world.routes() == before | {str(POD)}


async def test_hide_survives_a_restart(world: World) -> None:
    async with world.router() as router:
        assert list(await router.expose(exposed=False)) == [OVERLAY]
    async with world.router() as router:
        assert not router.node.own.exposed
        await router.expose(exposed=True)
        assert router.node.own.exposed


@pytest.mark.parametrize("exposed", [False, True])
@pytest.mark.parametrize("has_pods", [False, True])
async def test_hide_survives_the_loss_of_the_store_while_pods_run(
    world: World, *, exposed: bool, has_pods: bool
) -> None:
    async with world.router() as router:
        if has_pods:
            await attach(router)
        await router.expose(exposed=exposed)
    world.backend = MemoryBackend()

    for _ in range(2):
        async with world.router() as router:
            assert router.node.own.exposed is (exposed or not has_pods)


async def test_reset_removes_everything_and_goes_idle(world: World) -> None:
    async with world.router() as router:
        await attach(router)
        world.kernel.tracking.connections = {Connection(POD, UNDERLAY, UNDERLAY, POD)}

        left = await router.reset()

        assert left == ["net.ipv4.ip_forward=1"]
        assert world.kernel.found(()).links == frozenset()
        assert "restart the router" in router.not_ready()
        assert router.node.peer_paths() == {}
        await router.reconciler.settled()
        assert world.kernel.found(()).links == frozenset()
    assert world.kernel.tracking.connections == set()


async def test_reset_is_complete_when_it_is_repeated_after_a_failure(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_: object) -> KernelState:
        raise OSError(errno.ENOBUFS, "no buffer space")

    async with world.router() as router:
        with monkeypatch.context() as broken:
            broken.setattr(world.kernel, "found", fail)
            with pytest.raises(OSError, match="no buffer space"):
                await router.reset()

        assert await router.reset() == ["net.ipv4.ip_forward=1"]


async def test_path_statuses_have_the_underlay_address(world: World) -> None:
    async with world.router() as router:
        tell_endpoint(router, Mode.OFF)

        status = write_path(router.node, NAMES[1], path(router))

        assert (status.peer, status.mtu, status.device) == (str(NAMES[1]), 1450, "vxlan-6784")
        assert status.underlay_address == status.vtep == status.endpoint_address == "10.99.0.2"
