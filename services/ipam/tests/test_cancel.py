"""Cancels each call at each await point of service and owner. No address leaks, no partial result
stays, and a repeated call succeeds."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass

import pytest

import weave_ipam.core.takeover.claimant
from services.ipam.tests.owner_bench import ME, Alone, Bench, SlowBackend, steps
from weave.ipam.v1 import ipam_pb2
from weave_ipam.audit.auditor import Auditor
from weave_ipam.audit.router_client import Attachment, RouterClient
from weave_ipam.codec.store import STATE_FORMAT
from weave_ipam.config import Config
from weave_ipam.core.values.effects import Effect, RecordHoldings, WriteFence
from weave_ipam.core.values.results import PeerInfo
from weave_ipam.driver.owner import Owner
from weave_ipam.service.servicer import IpamService
from weave_ipam.start.node import Node
from weave_ipam.testing.cluster import pod_key
from weave_model.attachment import Workload
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_runtime.lifecycle.process import Supervisor
from weave_runtime.rpc.messages import write_key
from weave_runtime.store import Store

DEAD = PeerName(b"\x02\0\0\0\0\x02")
# More turns of the event loop than any call takes.
MOST_STEPS = 400
# Far more than a call needs until it waits for a receiver.
POINTS_OF_A_LEAVE = 60
ADDRESS = "10.32.0.77"


class Fenced(Alone):
    """A Coordination that accepts each fence. No removed peer is back."""

    def perform(self, effect: Effect) -> None:
        super().perform(effect)
        core = self._owner.allocator
        if isinstance(effect, WriteFence):
            self._owner.post(lambda now: core.coordination.fence_written(effect.fence, now))
        elif isinstance(effect, RecordHoldings):
            found = [effect.registration]
            self._owner.post(lambda now: core.coordination.holdings_recorded(found, [], now))


class Context:
    """The part of gRPC's context that the service uses: the time of the caller."""

    def time_remaining(self) -> float:
        return 30.0


class Router(RouterClient):
    """A router that has an attachment a without a sandbox, and an attachment b without an
    allocation.
    """

    def __init__(self) -> None:
        pass

    async def attachments(self) -> list[Attachment]:
        await asyncio.sleep(0)
        dead, stranger = (Prefix.parse(address) for address in ("10.32.0.5", ADDRESS))
        return [
            Attachment(pod_key("a"), (dead,), Workload(), sandbox_exists=False),
            Attachment(pod_key("b"), (stranger,), Workload(), sandbox_exists=True),
        ]


class OneNode(Node):
    """A running node without the background tasks of its process."""

    def __init__(self, owner: Owner) -> None:
        super().__init__(Config(), Supervisor())
        self._auditor = Auditor(owner, Router(), 0)
        self._owner = owner
        self._has_owner.set()

    async def owner(self, timeout_s: float) -> Owner:
        await asyncio.sleep(0)
        return await super().owner(timeout_s)


@dataclass(frozen=True)
class World:
    """A service with its own store, next to a dead peer."""

    bench: Bench
    service: IpamService

    async def allocate(self) -> object:
        request = ipam_pb2.AllocateRequest(key=write_key(pod_key("a")))
        return await self.service.Allocate(request, Context())

    async def claim(self) -> object:
        request = ipam_pb2.ClaimRequest(
            key=write_key(pod_key("a")), addresses=[str(Prefix.parse(ADDRESS))]
        )
        return await self.service.Claim(request, Context())

    async def release(self, name: str = "a") -> object:
        request = ipam_pb2.ReleaseRequest(key=write_key(pod_key(name)))
        return await self.service.Release(request, Context())

    async def reclaim(self) -> object:
        return await self.service.Reclaim(ipam_pb2.ReclaimRequest(peer=str(DEAD)), Context())

    async def prime(self) -> object:
        return await self.service.Prime(ipam_pb2.PrimeRequest(), Context())

    async def leave(self) -> object:
        return await self.service.Leave(ipam_pb2.LeaveRequest(), Context())

    async def lookup(self) -> object:
        request = ipam_pb2.LookupRequest(key=write_key(pod_key("a")))
        return await self.service.Lookup(request, Context())

    async def check(self) -> object:
        return await self.service.Check(ipam_pb2.CheckRequest(), Context())

    async def repair(self) -> ipam_pb2.CheckResponse:
        return await self.service.Check(ipam_pb2.CheckRequest(repair=True), Context())

    async def list(self) -> object:
        return await self.service.List(ipam_pb2.ListRequest(), Context())

    async def rest(self) -> None:
        """Returns when all actions are complete and durable."""
        for _ in range(3):
            await self.bench.held()

    async def cancelled_after(self, call: Callable[[], Awaitable[object]], count: int) -> bool:
        """Cancels a call after `count` turns of the event loop. Returns whether the call had ended
        before.
        """
        task = asyncio.ensure_future(call())
        await steps(count)
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
            return True
        return False

    def check_books(self) -> None:
        """Checks that no caller waits, and that store and memory agree."""
        owner = self.bench.owner
        assert owner.waiting == 0
        assert not owner._callers._interests
        (family,) = owner.status().families
        assert family.pending == ()
        allocations = owner.allocator.allocations()
        assert {one.key.container_id for one in allocations} == self.bench.stored()
        assert family.active == sum(len(one.addresses) for one in allocations)
        resting = [key for key in self.bench.backend.entries if key.startswith("quarantine/")]
        assert family.quarantined == len(resting)
        # The ring gives the peers their own addresses. All others are free, used or quarantined.
        assert family.free + family.active + family.quarantined == family.universe.size


@pytest.fixture
async def world(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    monkeypatch.setattr(weave_ipam.core.takeover.claimant, "SETTLE_S", 0.0)
    backend = SlowBackend()
    store = await Store.open(backend, STATE_FORMAT)
    bench = Bench(backend, store, Fenced)
    await bench.ready()
    core = bench.owner.allocator
    # A peer that has never met another one waits for contact after its start.
    bench.owner.post(lambda now: core.gossip.peers_changed([PeerInfo(DEAD)], now))
    bench.owner.post(lambda now: core.gossip.peers_changed([PeerInfo(DEAD, reachable=False)], now))
    node = OneNode(bench.owner)
    yield World(bench, IpamService(node, time.monotonic))
    bench.task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await bench.task
    await node.close()
    await store.close()


async def at_every_point(
    world: World, call: Callable[[], Awaitable[object]], before: Callable[[], Awaitable[object]]
) -> int:
    """Cancels the call later and later, until it ends first. Returns the number of attempts."""
    for count in range(MOST_STEPS):
        await before()
        await world.rest()
        too_late = await world.cancelled_after(call, count)
        await world.rest()
        world.check_books()
        if too_late:
            return count
        # The next call gets an answer, whatever the cancelled one left.
        await call()
        await world.rest()
        world.check_books()
    raise AssertionError("no call ever ended")


async def test_allocate_is_undone(world: World) -> None:
    async def nothing_is_held() -> None:
        await world.release()

    for count in range(MOST_STEPS):
        await nothing_is_held()
        await world.rest()
        too_late = await world.cancelled_after(world.allocate, count)
        await world.rest()
        world.check_books()
        assert world.bench.stored() == ({"a"} if too_late else set())
        if too_late:
            assert count > 3
            return
    raise AssertionError("no call ever ended")


async def test_cancelled_claim_is_complete_or_undone(world: World) -> None:
    """A recorded claim stays, because the address is in use."""
    assert await at_every_point(world, world.claim, world.release) > 3

    (held,) = await world.bench.owner.read(world.bench.owner.allocator.allocations)
    assert [str(address) for address in held.addresses] == [f"{ADDRESS}/32"]


async def test_cancelled_release_is_complete_or_undone(world: World) -> None:
    assert await at_every_point(world, world.release, world.allocate) > 3

    assert await world.bench.held() == set()


async def test_cancelled_reclaim_leaves_no_takeover(world: World) -> None:
    async def nothing() -> None:
        pass

    assert await at_every_point(world, world.reclaim, nothing) > 3

    assert not world.bench.owner.allocator._takeovers.removals._removals


async def test_cancelled_prime_leaves_no_waiting_caller(world: World) -> None:
    async def nothing() -> None:
        pass

    assert await at_every_point(world, world.prime, nothing) > 1

    assert not world.bench.owner.allocator._progress._primes


async def test_cancelled_leave_leaves_no_waiting_caller(world: World) -> None:
    """The receiver never takes the addresses, so the call never ends."""
    core = world.bench.owner.allocator
    silent = PeerInfo(DEAD, reachable=True)
    world.bench.owner.post(lambda now: core.gossip.peers_changed([PeerInfo(ME), silent], now))
    await world.allocate()
    for count in range(POINTS_OF_A_LEAVE):
        assert not await world.cancelled_after(world.leave, count)
        await world.rest()
        assert world.bench.owner.waiting == 0
        assert not world.bench.owner.allocator._leaving._requests


async def test_cancelled_repair_is_complete_or_undone(world: World) -> None:
    """A repair frees leaked addresses and records the others one by one."""

    async def one_is_dead_and_one_unknown() -> None:
        await world.release("b")
        await world.allocate()

    assert await at_every_point(world, world.repair, one_is_dead_and_one_unknown) > 6

    assert await world.bench.held() == {"b"}
    (held,) = world.bench.owner.allocator.allocations()
    assert [str(address) for address in held.addresses] == [f"{ADDRESS}/32"]


async def test_next_repair_completes_a_cancelled_one(world: World) -> None:
    for count in range(MOST_STEPS):
        await world.release("b")
        await world.allocate()
        too_late = await world.cancelled_after(world.repair, count)
        await world.repair()

        assert await world.bench.held() == {"b"}
        left = await world.repair()
        assert not left.findings
        if too_late:
            return
    raise AssertionError("no repair ever ended")


@pytest.mark.parametrize("read", [World.lookup, World.list, World.check])
async def test_reading_changes_nothing(
    world: World, read: Callable[[World], Awaitable[object]]
) -> None:
    assert await at_every_point(world, lambda: read(world), world.allocate) > 1

    assert await world.bench.held() == {"a"}
    assert not world.bench.owner._readers
