"""The owner: durable before told, one commit for many, nothing left of a caller that has gone."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

import pytest

from services.ipam.tests.owner_bench import RANGE, TIMEOUT_S, Bench, SlowBackend, bench, steps
from weave_ipam.codec.store import STATE_FORMAT, state_of
from weave_ipam.core.values.documents import TOPIC_RING
from weave_ipam.core.values.effects import Publish
from weave_ipam.core.values.options import DEFAULT_QUARANTINE_S
from weave_ipam.core.values.records import State
from weave_ipam.core.values.results import Released
from weave_ipam.errors import StillWaiting
from weave_ipam.testing.cluster import pod_key
from weave_model.attachment import Workload
from weave_model.errors import Invalid, NotReady
from weave_model.prefix import Family, Prefix
from weave_runtime.store import Store
from weave_runtime.testing.waiting import eventually, in_virtual_time

__all__ = ["bench"]


async def test_answer_follows_the_durable_record(bench: Bench) -> None:
    bench.backend.gate.clear()
    call = asyncio.create_task(bench.allocate("a"))
    await steps(50)
    assert not call.done()
    assert bench.stored() == set()

    bench.backend.gate.set()

    await call
    assert bench.stored() == {"a"}


@pytest.mark.parametrize(("others_until_boot", "waits"), [([], 0), ([True], 0), ([False], 1)])
async def test_allocation_waits_for_the_disk_only_if_it_outlives_a_boot(
    bench: Bench, others_until_boot: list[bool], waits: int
) -> None:
    await bench.allocate("earlier")
    written, lasting = bench.backend.writes, bench.backend.lasting_writes

    calls = [bench.allocate("pod", until_boot=True)]
    calls += [bench.allocate("other", until_boot=each) for each in others_until_boot]
    await asyncio.gather(*calls)

    assert bench.backend.writes > written
    assert bench.backend.lasting_writes - lasting == waits


async def test_release_waits_for_the_disk(bench: Bench) -> None:
    """Otherwise a power cut could end the quarantine of the address."""
    await bench.allocate("pod", until_boot=True)
    lasting = bench.backend.lasting_writes

    await bench.release("pod")

    assert bench.backend.lasting_writes == lasting + 1


@pytest.mark.parametrize("set_by_s", [3600.0, -3600.0])
async def test_quarantine_has_its_length_when_the_clock_is_set(
    bench: Bench, set_by_s: float
) -> None:
    await bench.allocate("a")
    await bench.release("a")

    bench.set_by_s = set_by_s
    await bench.held()
    (family,) = bench.owner.status().families
    assert family.quarantined == 1

    bench.later_s = DEFAULT_QUARANTINE_S
    await bench.held()
    (family,) = bench.owner.status().families
    assert family.quarantined == 0


@in_virtual_time
async def test_owner_wakes_in_time_when_the_clock_goes_back_during_a_write() -> None:
    backend = SlowBackend()
    loop = asyncio.get_running_loop()
    bench = Bench(backend, await Store.open(backend, STATE_FORMAT), clock=loop.time)
    await bench.ready()
    await bench.allocate("a")
    backend.gate.clear()
    releasing = asyncio.create_task(bench.release("a"))
    await steps(50)

    bench.set_by_s = -3600.0
    backend.gate.set()
    await releasing
    await asyncio.sleep(DEFAULT_QUARANTINE_S + 1.0)

    assert not [key for key in backend.entries if key.startswith("quarantine/")]
    bench.task.cancel()
    await asyncio.wait({bench.task})


async def test_publication_follows_the_durable_record(bench: Bench) -> None:
    """`ready` wrote the ring document first. Both writes happened in this order."""
    published = [e for e in bench.performer.performed if isinstance(e, Publish)]

    assert any(effect.topic == TOPIC_RING for effect in published)
    assert "ring/4" in bench.backend.entries


async def test_callers_at_the_same_time_share_commits(bench: Bench) -> None:
    before = bench.backend.writes
    outcomes = await asyncio.gather(*(bench.allocate(f"pod-{n}") for n in range(64)))

    assert len({outcome.addresses for outcome in outcomes}) == 64
    assert bench.backend.writes - before <= 3


async def test_read_returns_only_durable_state(bench: Bench) -> None:
    bench.backend.gate.clear()
    call = asyncio.create_task(bench.allocate("a"))
    await steps(50)
    read = asyncio.create_task(bench.held())
    await steps(50)
    assert not read.done()

    bench.backend.gate.set()

    assert await read == {"a"}
    await call


async def finished_before(bench: Bench, name: str, count: int) -> bool:
    """Cancels an allocation after `count` turns of the event loop. Returns whether it had ended
    before.
    """
    call = asyncio.create_task(bench.allocate(name))
    await steps(count)
    call.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await call
        return True
    return False


async def test_a_call_cancelled_at_any_point_leaves_nothing(bench: Bench) -> None:
    for count in range(200):
        if await finished_before(bench, "a", count):
            assert await bench.held() == {"a"}
            assert count > 3
            return
        # The turn after next undoes it.
        await bench.held()
        assert await bench.held() == set()
        assert bench.stored() == set()
    raise AssertionError("no call ever finished")


async def test_cancelled_call_keeps_earlier_addresses(bench: Bench) -> None:
    await bench.allocate("a")

    for count in range(30):
        await finished_before(bench, "a", count)
        await bench.held()

    assert await bench.held() == {"a"}


async def test_cancelled_call_keeps_addresses_that_another_caller_received(bench: Bench) -> None:
    bench.backend.gate.clear()
    lost, told = (asyncio.create_task(bench.allocate("a")) for _ in range(2))
    await steps(50)
    lost.cancel()
    bench.backend.gate.set()

    await told
    await bench.held()
    assert await bench.held() == {"a"}


async def test_expired_call_leaves_nothing(bench: Bench) -> None:
    bench.backend.gate.clear()
    with pytest.raises(StillWaiting):
        await bench.allocate("a", timeout_s=0.1)
    bench.backend.gate.set()

    await bench.held()
    assert await bench.held() == set()


async def test_failing_store_is_reported_at_once_without_loss(bench: Bench) -> None:
    await bench.allocate("before")
    bench.backend.failure = OSError("disk full")

    with pytest.raises(NotReady, match="disk full"):
        await bench.allocate("a")
    with pytest.raises(NotReady, match="disk full"):
        await bench.release("before")
    with pytest.raises(NotReady, match="disk full"):
        await bench.held()
    assert "disk full" in bench.owner.store_failure

    bench.backend.failure = None
    await eventually(lambda: not bench.owner.store_failure)
    await bench.held()
    assert await bench.held() == {"before"}
    await bench.allocate("b")
    assert bench.stored() == {"before", "b"}


async def test_new_process_reads_back_the_stored_state(bench: Bench) -> None:
    await bench.allocate("a")
    await bench.allocate("b")
    assert isinstance(await bench.release("b"), Released)

    state: State = state_of(bench.backend.entries, "memory")

    assert [a.key for a in state.allocations.values()] == [pod_key("a")]
    assert len(state.quarantine) == 1
    assert state.documents[Family.IPV4].universe == RANGE


async def test_a_refusal_reaches_its_caller(bench: Bench) -> None:
    core = bench.owner.allocator
    outside = (Prefix.parse("192.168.0.0/24"),)

    with pytest.raises(Invalid, match=r"192\.168\.0\.0/24"):
        await bench.owner.call(
            lambda id_, now: core.allocate(id_, pod_key("a"), Workload(), outside, (), now),
            timeout_s=TIMEOUT_S,
        )


async def test_replaced_inputs_are_processed_once(bench: Bench) -> None:
    done: list[int] = []

    def note(number: int) -> Callable[[float], None]:
        return lambda _: done.append(number)

    for number in range(5):
        bench.owner.post(note(number), "same")
        bench.owner.post(note(10 + number))
    await bench.held()

    assert done == [4, 10, 11, 12, 13, 14]


async def test_entry_of_the_shell_is_written_separately(bench: Bench) -> None:
    bench.owner.remember("seen/4/x", b"payload")
    await bench.held()

    assert bench.backend.entries["seen/4/x"] == b"payload"


@pytest.mark.slow
async def test_churn_uses_every_address_before_it_repeats_one(bench: Bench) -> None:
    await bench.allocate("stays")
    rested: dict[Prefix, float] = {}
    for number in range(10_000):
        # Each round takes 0.5 s. So 120 of 254 addresses are used during one quarantine.
        bench.later_s += 0.5
        allocated = await bench.allocate(f"pod-{number}")
        address = allocated.addresses[0].address
        assert bench.later_s - rested.get(address, -1e9) >= DEFAULT_QUARANTINE_S
        await bench.release(f"pod-{number}")
        rested[address] = bench.later_s

    assert await bench.held() == {"stays"}
    assert bench.stored() == {"stays"}
    assert len(rested) == RANGE.size - 3
    resting = [key for key in bench.backend.entries if key.startswith("quarantine/")]
    assert len(resting) <= DEFAULT_QUARANTINE_S / 0.5 + 1
