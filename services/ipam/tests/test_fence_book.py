"""Fences share a fixed number of keys. Each key keeps its newest fences."""

from __future__ import annotations

import asyncio
from typing import Any, cast

import pytest

from weave_gossip.testing.mesh import Coordinated
from weave_gossip.testing.service import FakeCoordination
from weave_ipam.codec import fence_book
from weave_ipam.codec.coordination import decode_returns
from weave_ipam.core.values.documents import Fence, Registration
from weave_ipam.core.values.effects import (
    Effect,
    ReadFence,
    RecordHoldings,
    RegisterReturn,
    WriteFence,
)
from weave_ipam.driver.owner import Owner
from weave_ipam.mesh.effect_runner import EffectRunner
from weave_ipam.mesh.gossip_client import GossipClient
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_model.ring import FIRST, Epoch, RingView
from weave_runtime.rpc.watch import Table
from weave_runtime.testing import LocalChannel

# Coordination's limit for one value, and the size that a ConfigMap can hold in base64 (1 MiB in
# etcd).
MAX_VALUE_BYTES = 64 << 10
MAX_CONFIG_MAP_BYTES = 1 << 20
CLAIMANT = PeerName(b"\x02\0\0\0\xff\xff")


def gone(number: int) -> PeerName:
    return PeerName(b"\x02\0" + number.to_bytes(4, "big"))


def fence(number: int, epoch: int = 1) -> Fence:
    return Fence(gone(number), Epoch(epoch), CLAIMANT)


def living(
    number: int, epoch: int = FIRST, nickname: str = "ip-10-0-0-1.ec2.internal"
) -> Registration:
    return Registration(gone(number), Epoch(epoch), nickname)


def test_a_fence_is_found_and_replaced_by_a_newer_one() -> None:
    value = fence_book.put(b"", fence(1))
    value = fence_book.put(value, fence(2))
    value = fence_book.put(value, fence(1, epoch=9))

    assert fence_book.find(value, gone(1)) == fence(1, epoch=9)
    assert fence_book.find(value, gone(2)) == fence(2)
    assert fence_book.find(value, gone(3)) is None
    assert fence_book.find(b"", gone(1)) is None


@pytest.mark.slow
def test_newest_of_ten_thousand_removals_are_kept() -> None:
    values: dict[str, bytes] = {}
    returns = b""
    for number in range(10_000):
        key = fence_book.key_of(gone(number))
        values[key] = fence_book.put(values.get(key, b""), fence(number, 1 << 40))
    for first in range(0, 2_000, 100):
        several = [living(number, 1 << 40) for number in range(first, first + 100)]
        returns = fence_book.register(returns, several)

    assert len(values) == fence_book.KEYS
    values[fence_book.RETURNS] = returns
    assert max(map(len, values.values())) < MAX_VALUE_BYTES
    assert sum(map(len, values.values())) * 4 / 3 < MAX_CONFIG_MAP_BYTES
    known = [
        number
        for number in range(10_000)
        if fence_book.find(values[fence_book.key_of(gone(number))], gone(number))
    ]
    assert len(known) == fence_book.KEYS * fence_book.FENCES_PER_KEY
    assert set(range(9_000, 10_000)) < set(known)
    registered = {each.peer for each in decode_returns(returns)}
    assert registered > {gone(number) for number in range(1_000, 2_000)}


def test_a_peer_is_back_when_its_new_life_is_registered() -> None:
    returns = fence_book.register(b"", [living(1, 2)])

    assert fence_book.is_back(returns, fence(1, epoch=2))
    assert not fence_book.is_back(returns, fence(1, epoch=3))
    assert not fence_book.is_back(returns, fence(2))


def test_a_fence_drops_the_registration_of_the_life_that_it_ends() -> None:
    returns = fence_book.register(b"", [living(1)])
    both = fence_book.register(returns, [living(2, 1)])

    assert fence_book.drop(both, fence(2)) == both
    assert fence_book.drop(both, fence(2, epoch=2)) == returns
    assert decode_returns(fence_book.drop(returns, fence(1))) == ()


def test_only_a_later_life_or_another_nickname_changes_a_registration() -> None:
    returns = fence_book.register(b"", [living(1), living(2, 1)])

    assert fence_book.register(returns, [living(1, nickname=""), living(2)]) == returns
    later, renamed = living(1, 1), living(2, 1, "b")
    changed = fence_book.register(returns, [later, renamed])
    assert set(decode_returns(changed)) == {later, renamed}


def test_unreadable_fences_are_reported() -> None:
    with pytest.raises(ValueError, match="Fences"):
        fence_book.find(b"\xff\xff", gone(1))


def in_one_key() -> tuple[int, int]:
    """Two peers whose fences are in the same key."""
    first, *others = range(200)
    key = fence_book.key_of(gone(first))
    return first, next(n for n in others if fence_book.key_of(gone(n)) == key)


class Raced(GossipClient):
    """A gossip with another writer, which writes one of these fences before each of ours."""

    def __init__(self, first: list[Fence]) -> None:
        self._shared = Coordinated()
        self._first = first
        super().__init__(LocalChannel(FakeCoordination(self._shared)))

    async def compare_and_swap(self, key: str, expected: int, value: bytes) -> int | None:
        if self._first:
            revision, before = self._shared.get(key)
            other = fence_book.put(before, self._first.pop(0))
            self._shared.compare_and_swap(key, revision, other)
        return await super().compare_and_swap(key, expected, value)


class Core:
    """Records all inputs."""

    name = CLAIMANT

    def __init__(self) -> None:
        self.coordination = self
        self.told: list[object] = []
        self.done = asyncio.Event()

    def _tell(self, what: object) -> None:
        self.told.append(what)
        self.done.set()

    def fence_read(self, victim: PeerName, fence: Fence | None, now: float, life: Epoch) -> None:
        self._tell(fence)

    def fence_written(self, fence: Fence, now: float) -> None:
        self._tell("written")

    def fence_raced(self, victim: PeerName, now: float) -> None:
        self._tell("raced")

    def fence_failed(self, victim: PeerName, reason: str, now: float) -> None:
        self._tell(reason)

    def return_registered(self, epoch: Epoch, now: float, found: Epoch) -> None:
        self._tell((epoch, found))

    def holdings_recorded(self, registrations, fences, now, *, is_local):
        self._tell((registrations, fences))


class Posts:
    """An owner that runs each input at once."""

    def __init__(self, core: Core) -> None:
        self.allocator = core

    def post(self, work: Any, replaces: object = None) -> None:
        work(0.0)


async def told(coordinated: Raced, effect: Effect) -> object:
    """Performs an effect, and returns the input that the core gets."""
    core = Core()
    ring: Table[Family, RingView] = Table()
    runner = EffectRunner(cast("Owner", Posts(core)), coordinated, ring)
    runner.perform(effect)
    async with asyncio.timeout(10.0):
        await core.done.wait()
        await asyncio.gather(*runner._running.values())
    await runner.close()
    (answer,) = core.told
    return answer


async def test_earlier_fence_of_another_peer_is_kept() -> None:
    ours, theirs = in_one_key()
    coordinated = Raced([fence(theirs)])

    assert await told(coordinated, WriteFence(fence(ours), FIRST)) == "written"

    _, value = await coordinated.get(fence_book.key_of(gone(ours)))
    assert fence_book.find(value, gone(ours)) == fence(ours)
    assert fence_book.find(value, gone(theirs)) == fence(theirs)


async def test_earlier_fence_of_the_same_peer_wins() -> None:
    ours, _ = in_one_key()
    first = Fence(gone(ours), Epoch(1), PeerName(b"\x02\0\0\0\xff\xfe"))

    assert await told(Raced([first]), WriteFence(fence(ours), FIRST)) == "raced"


async def test_write_fails_after_too_many_conflicts() -> None:
    ours, theirs = in_one_key()
    others = [fence(theirs, epoch=n) for n in range(1, 100)]

    answer = await told(Raced(others), WriteFence(fence(ours), FIRST))

    assert "being written by other peers all the time" in str(answer)


async def test_a_return_is_read_with_the_fence_and_by_claimants() -> None:
    coordinated = Raced([])
    await told(coordinated, WriteFence(Fence(CLAIMANT, Epoch(3), gone(1)), FIRST))

    assert await told(coordinated, RegisterReturn(Epoch(3))) == (3, FIRST)

    read = await told(coordinated, ReadFence(CLAIMANT))
    assert read == Fence(CLAIMANT, Epoch(3), gone(1), is_back=True)
    record = RecordHoldings(living(1), donors=(CLAIMANT,), has_claim=True)
    found, fences = await told(coordinated, record)
    assert found == [Registration(CLAIMANT, Epoch(3)), living(1)]
    assert fences == [read._replace(is_back=False)]


async def test_answer_to_a_registration_names_a_later_life() -> None:
    coordinated = Raced([])
    await told(coordinated, RegisterReturn(Epoch(3)))

    assert await told(coordinated, RegisterReturn(FIRST)) == (FIRST, 3)


async def test_a_registration_of_a_removed_life_is_dropped_when_its_fence_is_read() -> None:
    """A peer that did not know of the removal yet registered the old life for the removed one."""
    coordinated = Raced([])
    await told(coordinated, WriteFence(fence(1), FIRST))
    await told(coordinated, RegisterReturn(FIRST, "me", (living(1), living(2))))

    assert await told(coordinated, ReadFence(gone(1))) == fence(1)

    _, returns = await coordinated.get(fence_book.RETURNS)
    assert set(decode_returns(returns)) == {living(2), Registration(CLAIMANT, FIRST, "me")}


@pytest.mark.parametrize("epoch", [(1 << 62) - 1, (1 << 64) - 1])
def test_life_that_leaves_no_room_for_later_ones_is_damage(epoch):
    peer = PeerName(bytes(range(6)))

    with pytest.raises(ValueError, match="out of bounds"):
        fence_book.find(fence_book.put(b"", Fence(peer, epoch, peer)), peer)
    with pytest.raises(ValueError, match="out of bounds"):
        fence_book.life_of(fence_book.register(b"", [Registration(peer, epoch, "a")]), peer)
