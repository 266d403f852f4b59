"""The router repairs what other programs change, in the kernel of the host and in sandboxes."""

from __future__ import annotations

import asyncio
import queue
import threading
from dataclasses import replace

import pytest

from services.router.tests.router_world import KEY, POD, SANDBOX, UNDERLAY, WANTED, World, attach
from services.router.tests.worlds import NAMES, SELF, V4
from weave_model.errors import Absent
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.attach import sandbox_guard
from weave_router.core.attach.identity import SandboxIdentity
from weave_router.core.attach.sandbox import SandboxFound
from weave_router.core.changes.diff import Add, Operation
from weave_router.core.errors import KernelRefused
from weave_router.core.planner.inputs import Peer
from weave_router.core.rules.connections import Connection
from weave_router.core.settings import Drift
from weave_router.core.state import Link, Route
from weave_router.kernel.event_source import Concern
from weave_router.testing.sandboxes import FakeEvents
from weave_runtime.tasks.retried import failures
from weave_runtime.testing.clock import IdleClock
from weave_runtime.testing.waiting import eventually


async def sandbox_source(world: World) -> FakeEvents:
    """The event source of the sandbox, as soon as the router listens to it."""
    await eventually(lambda: SANDBOX in world.kernel.sandboxes.sources)
    await asyncio.sleep(0)
    return world.kernel.sandboxes.sources[SANDBOX]


async def test_round_ends_connections_that_the_rules_reject(world: World) -> None:
    """Connections to a host that becomes a peer, and connections opened
    while there were no rules."""
    peer, later = Prefix.parse("10.99.0.2"), Prefix.parse("10.99.0.3")
    to_peer, to_later = (
        Connection(POD, each, each, UNDERLAY, protocol=17, reply_source_port=6785)
        for each in (peer, later)
    )
    world.kernel.tracking.connections = {to_peer, to_later}
    async with world.router() as router:
        await router.reconciler.settled()
        assert world.kernel.tracking.connections == {to_later}

        router.node.mesh.learn_peers(
            [Peer(SELF, (UNDERLAY,)), Peer(NAMES[1], (peer,)), Peer(NAMES[2], (later,))]
        )
        router.reconciler.request()
        await router.reconciler.settled()
        assert world.kernel.tracking.connections == set()

        world.kernel.tracking.connections = {to_peer}
        world.kernel.firewall.ruleset = ""
        router.reconciler.request()
        await router.reconciler.settled()
        assert world.kernel.tracking.connections == set()


async def test_round_continues_when_connection_tracking_fails(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    world.kernel.tracking.failure = "no access to connection tracking"
    async with world.router() as router:
        await router.reconciler.settled()

        assert not router.not_ready()
    assert "cannot end connections" in caplog.text


async def test_round_repairs_and_reports_drift(world: World) -> None:
    async with world.router() as router:
        gone = next(o for o in world.kernel.objects.values() if str(o) == "route 10.40.0.0/13")
        del world.kernel.objects[Route, gone.key]

        await router.reconciler.settled()

        assert "10.40.0.0/13" in world.routes()
        assert router.node.data_path.drift.repairs == 1
        assert [entry.what for entry in router.node.data_path.drift.entries] == [
            "route 10.40.0.0/13 was missing"
        ]


async def test_sandbox_that_ends_before_its_del_is_not_drift(world: World) -> None:
    async with world.router() as router:
        await attach(router)

        world.kernel.remove_sandbox(SANDBOX)
        await router.reconciler.settled()

        assert world.bindings() == []
        assert (router.node.data_path.drift.entries, router.node.data_path.drift.repairs) == ([], 0)


async def test_observe_keeps_drift_but_follows_facts(world: World) -> None:
    async with world.router(drift=Drift.OBSERVE) as router:
        gone = next(o for o in world.kernel.objects.values() if str(o) == "route 10.40.0.0/13")
        del world.kernel.objects[Route, gone.key]
        await router.reconciler.settled()
        (entry,) = router.node.data_path.drift.entries
        assert (entry.repaired, router.node.data_path.drift.repairs) == (False, 0)

        router.node.mesh.rings = {Family.IPV4: RingView(V4, (OwnedBlock(V4, NAMES[1]),))}
        await router.reconciler.settled()

        assert world.routes() == {"10.32.0.0/12"}


async def test_guard_restores_lost_parts_of_a_sandbox(world: World) -> None:
    async with world.router() as router:
        await attach(router)
        source = await sandbox_source(world)
        sandbox = world.kernel.sandboxes.by_path[SANDBOX]
        sandbox["eth0"] = replace(sandbox["eth0"], addresses=frozenset())
        source.happen()

        await eventually(lambda: router.node.data_path.drift.repairs)

        assert sandbox["eth0"].addresses == {POD}
        expected = "weave/c1/eth0: address is missing instead of 10.32.0.2/32"
        assert [entry.what for entry in router.node.data_path.drift.entries] == [expected]


async def test_guard_ignores_short_removals_by_a_plugin(world: World) -> None:
    async with world.router() as router:
        await attach(router)
        record = router.node.attachments.get(KEY)
        assert record is not None
        sandbox = world.kernel.sandboxes.by_path[SANDBOX]
        whole = sandbox["eth0"]
        sandbox["eth0"] = replace(whole, destinations=frozenset())
        await router.sandboxes.look(record)
        sandbox["eth0"] = whole
        await router.sandboxes.look(record)

        assert router.node.data_path.drift.repairs == 0


async def test_the_rules_for_the_mss_follow_the_smallest_mtu(world: World) -> None:
    async with world.router() as router:
        await router.reconciler.settled()
        await attach(router, replace(WANTED, mtu=1400))
        await eventually(lambda: "maxseg size > 1360" in world.kernel.firewall.ruleset)
        sandbox = world.kernel.sandboxes.by_path[SANDBOX]
        sandbox["eth0"] = replace(sandbox["eth0"], mtu=1300)

        await router.sandboxes.look(*router.node.attachments)

        await eventually(lambda: "maxseg size > 1260" in world.kernel.firewall.ruleset)


async def test_host_end_follows_changes_of_the_pod_interface(world: World) -> None:
    mac = b"\2\0\0\0\0\1"
    async with world.router() as router:
        await attach(router)
        record = router.node.attachments.get(KEY)
        assert record is not None
        sandbox = world.kernel.sandboxes.by_path[SANDBOX]
        sandbox["eth0"] = replace(sandbox["eth0"], mac=mac, mtu=1300)

        await router.sandboxes.look(record)
        await router.reconciler.settled()

        assert [binding.mac for binding in world.bindings()] == [mac]
        assert (sandbox["eth0"].mac, sandbox["eth0"].mtu) == (mac, 1300)
        assert (router.node.data_path.drift.entries, router.node.data_path.drift.repairs) == ([], 0)
    world.kernel.applied.clear()

    async with world.router() as restarted:
        assert world.kernel.applied == []
        kept = restarted.node.attachments.get(KEY)
        assert kept is not None
        assert (kept.hardware_address, kept.mtu) == (mac, 1300)


async def test_guard_checks_a_changing_sandbox_once(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sandbox_guard, "SETTLE_S", 0.0)
    looks: queue.Queue[threading.Event] = queue.Queue()
    inspect = world.kernel.inspect

    def slow_inspect(
        path: str, interface: str, known: SandboxIdentity | None = None
    ) -> SandboxFound | None:
        goes_on = threading.Event()
        looks.put(goes_on)
        goes_on.wait(10)
        return inspect(path, interface, known)

    async with world.router() as router:
        await attach(router)
        source = await sandbox_source(world)
        clock = IdleClock(asyncio.get_running_loop())
        monkeypatch.setattr(world.kernel, "inspect", slow_inspect)
        source.happen()
        first = await asyncio.to_thread(looks.get, timeout=10)
        for _ in range(5):
            source.happen()
            await clock.settle()
        first.set()
        (await asyncio.to_thread(looks.get, timeout=10)).set()
        await clock.advance(0.05)

        assert looks.empty()


async def test_guard_reads_a_busy_sandbox_rarely(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sandbox_guard, "SETTLE_S", 0.05)
    async with world.router() as router:
        await attach(router)
        source = await sandbox_source(world)
        reads = 0
        read = source.read

        def counted() -> Concern:
            nonlocal reads
            reads += 1
            return read()

        monkeypatch.setattr(source, "read", counted)
        clock = IdleClock(asyncio.get_running_loop())
        for _ in range(20):
            source.happen()
            await clock.advance(0.01)

        assert 1 <= reads <= 5


async def test_check_lists_differences_without_changing_anything(world: World) -> None:
    async with world.router(drift=Drift.OBSERVE) as router:
        with pytest.raises(Absent):
            await router.check.differences(KEY, "")
        await attach(router)
        assert await router.check.differences(KEY, "") == []

        sandbox = world.kernel.sandboxes.by_path[SANDBOX]
        sandbox["eth0"] = replace(sandbox["eth0"], up=False)

        assert [d.kind for d in await router.check.differences(KEY, SANDBOX)] == ["link"]
        assert not sandbox["eth0"].up


async def test_round_repeats_operations_that_the_kernel_refused(world: World) -> None:
    refused: list[Operation] = []

    def refuse_once(operation: Operation) -> str:
        if isinstance(operation, Add) and isinstance(operation.what, Link) and not refused:
            refused.append(operation)
            return "Operation not permitted"
        return ""

    world.kernel.refuses = refuse_once
    async with world.router() as router:
        await eventually(lambda: not router.not_ready())
    assert len(refused) == 1


@pytest.mark.usefixtures("no_patience")
async def test_failing_repair_of_a_sandbox_is_reported_until_it_works(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise KernelRefused("no memory")

    for name in ("CONFIRM_S", "PATHS_INTERVAL_S"):
        monkeypatch.setattr(sandbox_guard, name, 0.02)
    async with world.router() as router:
        await attach(router)
        sandbox = world.kernel.sandboxes.by_path[SANDBOX]
        with monkeypatch.context() as patch:
            patch.setattr(world.kernel, "repair", refuse)
            sandbox["eth0"] = replace(sandbox["eth0"], addresses=frozenset())
            (await sandbox_source(world)).happen()

            await eventually(
                lambda: failures() == [f"cannot repair the sandbox of {KEY}: no memory"]
            )

        retries = asyncio.create_task(router.sandboxes.follow_paths())
        await eventually(lambda: not failures())
        retries.cancel()
        assert sandbox["eth0"].addresses == {POD}
