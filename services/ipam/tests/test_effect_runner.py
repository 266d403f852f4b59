"""The records in Coordination, which a peer writes again if they are lost."""

from __future__ import annotations

import asyncio
from typing import Any, cast

from weave_gossip.testing.mesh import Coordinated
from weave_gossip.testing.service import FakeCoordination
from weave_ipam.codec import fence_book
from weave_ipam.core.values.documents import Fence, Registration
from weave_ipam.core.values.effects import ProposeGenesis, ReadFence, RecordHoldings, WriteFence
from weave_ipam.driver.owner import Owner
from weave_ipam.mesh.effect_runner import EffectRunner, genesis_key
from weave_ipam.mesh.gossip_client import GossipClient
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_model.ring import FIRST, Epoch, Genesis, RingView
from weave_runtime.rpc.watch import Table
from weave_runtime.testing import LocalChannel
from weave_runtime.testing.waiting import eventually

ME = PeerName(b"\x02\0\0\0\0\x01")
OTHER = PeerName(b"\x02\0\0\0\0\x02")


class Gossip(GossipClient):
    """Coordination that answers at once."""

    def __init__(self) -> None:
        self.shared = Coordinated()
        super().__init__(LocalChannel(FakeCoordination(self.shared)))


class Inputs:
    """The allocator and its owner. It notes what it is told."""

    def __init__(self) -> None:
        self.name = ME
        self.allocator = self
        self.coordination = self
        self.agreed: list[Genesis] = []
        self.registered = FIRST
        self.has_read = asyncio.Event()

    def post(self, work: Any, replaces: object = None) -> None:
        work(0.0)

    def genesis_agreed(self, family: Family, genesis: Genesis, now: float) -> None:
        self.agreed.append(genesis)

    def fence_read(self, peer: PeerName, fence: object, now: float, registered: Epoch) -> None:
        self.registered = registered
        self.has_read.set()

    def holdings_recorded(self, *_, is_local):
        pass

    def holdings_failed(self, now):
        pass

    def fence_written(self, fence: Fence, now: float) -> None:
        pass

    def fence_failed(self, peer: PeerName, reason: str, now: float) -> None:
        pass


async def test_lost_records_are_written_again() -> None:
    gossip, inputs, genesis = Gossip(), Inputs(), Genesis((ME,))
    ring: Table[Family, RingView] = Table()
    runner = EffectRunner(cast("Owner", inputs), gossip, ring)

    runner.perform(ProposeGenesis(Family.IPV4, genesis))
    runner.perform(WriteFence(Fence(OTHER, Epoch(1), ME), FIRST))
    runner.perform(RecordHoldings(Registration(ME, FIRST)))
    # Effects begin in order, and this Coordination answers at once. So the first effect ends first.
    runner.perform(ReadFence(ME))
    async with asyncio.timeout(10.0):
        await inputs.has_read.wait()
    await runner.close()

    for key in (genesis_key(Family.IPV4), fence_book.key_of(OTHER), fence_book.RETURNS):
        revision, _ = gossip.shared.get(key)
        assert revision == 1
    assert inputs.agreed == [genesis]


async def test_peer_without_a_fence_learns_its_registered_life() -> None:
    """Otherwise each reboot would end a life that began after a loss of state."""
    gossip, inputs = Gossip(), Inputs()
    returns = fence_book.register(b"", [Registration(ME, Epoch(3))])
    gossip.shared.compare_and_swap(fence_book.RETURNS, 0, returns)
    runner = EffectRunner(cast("Owner", inputs), gossip, Table())

    runner.perform(ReadFence(ME))
    async with asyncio.timeout(10.0):
        await inputs.has_read.wait()
    await runner.close()

    assert inputs.registered == 3


async def test_each_read_of_a_fence_gets_an_answer_while_a_registration_is_dropped() -> None:
    """`weave rmpeer` would wait forever for a read without an answer."""

    class Slow(Gossip):
        async def compare_and_swap(self, key: str, expected: int, value: bytes) -> int | None:
            await asyncio.Event().wait()
            return None

    gossip, inputs, fence = Slow(), Inputs(), Fence(OTHER, Epoch(1), ME)
    gossip.shared.compare_and_swap(fence_book.key_of(OTHER), 0, fence_book.put(b"", fence))
    stale = fence_book.register(b"", [Registration(OTHER, FIRST)])
    gossip.shared.compare_and_swap(fence_book.RETURNS, 0, stale)
    runner = EffectRunner(cast("Owner", inputs), gossip, Table())

    for _ in range(3):
        inputs.has_read.clear()
        runner.perform(ReadFence(OTHER))
        async with asyncio.timeout(5.0):
            await inputs.has_read.wait()

    await runner.close()


async def test_fence_drops_a_registration_from_both_of_its_keys():
    gossip, keys = Gossip(), (fence_book.RETURNS, fence_book.overflow_of(OTHER))
    for key in keys:
        gossip.shared.compare_and_swap(
            key, 0, fence_book.register(b"", [Registration(OTHER, FIRST)])
        )
    runner = EffectRunner(Inputs(), gossip, Table())

    runner.perform(WriteFence(Fence(OTHER, Epoch(1), ME), FIRST))

    await eventually(lambda: all(gossip.shared.get(key) == (2, b"") for key in keys))
    await runner.close()
