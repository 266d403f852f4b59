"""Attach and detach with a simulated kernel."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace

import pytest

from services.router.tests.router_world import (
    KEY,
    POD,
    SANDBOX,
    UNDERLAY,
    WANTED,
    World,
    attach,
    feature,
)
from services.router.tests.worlds import SELF
from weave_model.attachment import ContainerId, Workload
from weave_model.errors import Aborted, Conflict, NotReady
from weave_model.prefix import Prefix
from weave_router.core.attach.attachments import Phase
from weave_router.core.attach.identity import SandboxIdentity
from weave_router.core.changes.diff import Operation
from weave_router.core.rules.connections import Connection
from weave_router.features.fast_path.feature import FastPath
from weave_router.kernel.api import Failed
from weave_router.kernel.pod_link import Attached, PodLink
from weave_router.testing.kernel import FakeKernel
from weave_router.testing.sandboxes import FakeSandboxes
from weave_router.testing.tracking import FakeTracking


@dataclass
class SlowTracking(FakeTracking):
    """Reading the connection table ends when a test allows it."""

    is_reading: threading.Event = field(default_factory=threading.Event)
    may_end: threading.Event = field(default_factory=threading.Event)

    def remove(self, addresses: Collection[Prefix]) -> int:
        self.is_reading.set()
        assert self.may_end.wait(5)
        return super().remove(addresses)


@dataclass
class SlowSandboxes(FakeKernel):
    """An interface is finished when a test allows it."""

    is_entered: threading.Event = field(default_factory=threading.Event)
    may_end: threading.Event = field(default_factory=threading.Event)
    # The threads that created an interface or changed a port.
    threads: list[int] = field(default_factory=list)

    def attach(
        self, pod: PodLink, netns_path: str, known: SandboxIdentity | None = None
    ) -> Attached:
        self.is_entered.set()
        assert self.may_end.wait(5)
        self.threads.append(threading.get_ident())
        return super().attach(pod, netns_path, known)

    def apply_to_pod(self, operations: Sequence[Operation]) -> list[Failed]:
        self.threads.append(threading.get_ident())
        return super().apply_to_pod(operations)


async def test_prepare_fails_until_the_data_plane_is_set_up(world: World) -> None:
    async with world.router(knows=False) as router:
        with pytest.raises(NotReady, match="name of this peer"):
            await router.attacher.prepare(WANTED)
        assert world.kernel.applied == []

        router.node.own.name = SELF
        assert "no underlay address" in router.not_ready()
        router.node.own.underlay = (Prefix.parse("10.99.0.7"),)
        assert "no device has an underlay address" in router.not_ready()
        await world.tell(router)
        assert router.not_ready() == ""


async def test_activate_opens_the_port_and_detach_closes_it(world: World) -> None:
    async with world.router() as router:
        await router.attacher.prepare(WANTED)
        assert world.bindings() == []
        assert str(POD) not in world.routes()

        await router.attacher.activate(KEY, 7)
        assert [b.address for b in world.bindings()] == [POD]
        assert str(POD) in world.routes()

        assert await router.attacher.detach(KEY) is True
        assert await router.attacher.detach(KEY) is False
        assert world.bindings() == []
        assert str(POD) not in world.routes()
        assert world.kernel.sandboxes.by_path[SANDBOX] == {}


async def test_fast_path_of_a_new_pod_does_not_delay_its_answer(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with world.router() as router:
        refreshed = asyncio.Event()
        monkeypatch.setattr(feature(router, FastPath), "refresh", refreshed.set)

        await router.attacher.prepare(WANTED, opens=True)

        assert not refreshed.is_set()
        await refreshed.wait()


async def test_prepare_opens_the_port_when_requested(world: World) -> None:
    async with world.router() as router:
        record = await router.attacher.prepare(WANTED, opens=True)

        assert record.phase is Phase.ACTIVE
        assert [b.address for b in world.bindings()] == [POD]
        assert str(POD) in world.routes()
        assert (await router.attacher.prepare(WANTED, opens=True)).phase is Phase.ACTIVE

    async with world.router() as restarted:
        kept = restarted.node.attachments.get(KEY)
        assert kept is not None
        assert kept.phase is Phase.ACTIVE


async def test_activate_during_prepare_needs_no_second_thread(world: World) -> None:
    world.kernel = kernel = SlowSandboxes(FakeSandboxes({SANDBOX: {}}), world.kernel.host)
    async with world.router() as router:
        preparing = asyncio.create_task(router.attacher.prepare(WANTED))
        assert await asyncio.to_thread(kernel.is_entered.wait, 5)
        opening = asyncio.create_task(router.attacher.activate(KEY, 7))
        # The call starts a task of its own, which needs a second turn of the loop.
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        kernel.may_end.set()

        assert (await opening).phase is Phase.ACTIVE
        await preparing
        assert [b.address for b in world.bindings()] == [POD]
        assert str(POD) in world.routes()
        assert len(kernel.threads) == 2
        assert len(set(kernel.threads)) == 1

    async with world.router() as restarted:
        assert [record.phase for record in restarted.node.attachments] == [Phase.ACTIVE]


async def test_activate_of_an_older_generation_opens_nothing(world: World) -> None:
    world.kernel = kernel = SlowSandboxes(FakeSandboxes({SANDBOX: {}}), world.kernel.host)
    async with world.router() as router:
        preparing = asyncio.create_task(router.attacher.prepare(WANTED))
        assert await asyncio.to_thread(kernel.is_entered.wait, 5)
        opening = asyncio.create_task(router.attacher.activate(KEY, 6))
        await asyncio.sleep(0)
        kernel.may_end.set()

        with pytest.raises(Aborted, match="was prepared with generation 7"):
            await opening
        assert (await preparing).phase is Phase.PREPARED
        assert world.bindings() == []


async def test_equal_prepare_can_open_a_prepared_port(world: World) -> None:
    async with world.router() as router:
        await router.attacher.prepare(WANTED)

        assert (await router.attacher.prepare(WANTED, opens=True)).phase is Phase.ACTIVE
        assert [b.address for b in world.bindings()] == [POD]


async def test_detach_waits_for_an_attach_in_one_call(world: World) -> None:
    async with world.router() as router:
        call = asyncio.create_task(router.attacher.prepare(WANTED, opens=True))
        await asyncio.sleep(0)

        assert await router.attacher.detach(KEY)

        assert (await call).phase is Phase.ACTIVE
        assert world.bindings() == []
        assert len(router.node.attachments) == 0


async def test_equal_prepare_changes_nothing(world: World) -> None:
    async with world.router() as router:
        await attach(router)
        before = dict(world.kernel.objects)

        record = await router.attacher.prepare(replace(WANTED, generation=8))

        assert record.phase is Phase.ACTIVE
        assert world.kernel.objects == before


async def test_prepare_starts_again_when_the_path_has_a_new_sandbox(world: World) -> None:
    async with world.router() as router:
        await attach(router)
        world.kernel.remove_sandbox(SANDBOX)
        world.kernel.sandboxes.by_path[SANDBOX] = {}

        record = await router.attacher.prepare(replace(WANTED, generation=8))

        assert record.phase is Phase.PREPARED
        assert "eth0" in world.kernel.sandboxes.by_path[SANDBOX]
        assert world.bindings() == []


async def test_prepare_takes_the_address_of_a_dead_sandbox(world: World) -> None:
    other = replace(WANTED, key=replace(KEY, container_id=ContainerId("c2")), netns_path="/b")
    world.kernel.sandboxes.by_path["/b"] = {}
    async with world.router() as router:
        await attach(router)
        with pytest.raises(Conflict, match="is attached to weave/c1/eth0"):
            await router.attacher.prepare(other)

        world.kernel.remove_sandbox(SANDBOX)
        await attach(router, other)

        assert [record.key for record in router.node.attachments] == [other.key]


async def test_detach_ends_the_connections_of_its_addresses(world: World) -> None:
    other = Prefix.parse("10.32.0.3")
    outside = Connection(POD, UNDERLAY, UNDERLAY, POD)
    of_another_pod = Connection(other, UNDERLAY, UNDERLAY, other)
    async with world.router() as router:
        await attach(router)
        world.kernel.tracking.connections |= {outside, of_another_pod}
        await router.attacher.detach(KEY)
        await router.attacher.sweeper.settled([POD])

        assert world.kernel.tracking.connections == {of_another_pod}


@pytest.mark.parametrize("in_one_call", [False, True])
async def test_detach_does_not_wait_for_the_end_of_connections(
    world: World, *, in_one_call: bool
) -> None:
    tracking = SlowTracking()
    world.kernel = FakeKernel(FakeSandboxes({SANDBOX: {}}), world.kernel.host, tracking=tracking)
    async with world.router() as router:
        await attach(router)
        assert await router.attacher.detach(KEY)
        again = asyncio.create_task(
            router.attacher.prepare(WANTED, opens=True) if in_one_call else attach(router)
        )
        assert await asyncio.to_thread(tracking.is_reading.wait, 5)

        assert not again.done()
        assert world.bindings() == []

        tracking.may_end.set()
        await again
        assert [binding.address for binding in world.bindings()] == [POD]


NEW_POD = replace(WANTED, workload=Workload(namespace="shop", name="db"))


@pytest.mark.parametrize("in_one_call", [False, True])
@pytest.mark.parametrize("cause", ["killed router", "new block"])
async def test_pod_inherits_no_connection(world, cause, in_one_call):
    other = Prefix.parse("10.32.0.3")
    former, running = (Connection(UNDERLAY, each, each, UNDERLAY) for each in (POD, other))
    async with world.router() as router:
        if cause == "new block":
            await attach(router, replace(NEW_POD, addresses=(Prefix.parse("10.32.0.9"),)))
            await router.attacher.detach(KEY)
            await world.tell(router)
        world.kernel.tracking.connections |= {former, running}

        if in_one_call:
            await router.attacher.prepare(NEW_POD, opens=True)
        else:
            await attach(router, NEW_POD)

        assert world.kernel.tracking.connections == {running}


async def test_adopted_container_keeps_its_connections_also_if_a_pod_asks_for_its_address(world):
    running = Connection(POD, UNDERLAY, UNDERLAY, POD)
    world.kernel.tracking.connections.add(running)
    rival = replace(NEW_POD, key=replace(KEY, container_id=ContainerId("c2")))
    async with world.router() as router:
        await attach(router, replace(WANTED, workload=Workload(name="container")))
        with pytest.raises(Conflict):
            await attach(router, rival)

    assert world.kernel.tracking.connections == {running}
