"""The stored state of the router."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from weave_model.attachment import AttachmentKey, ContainerId
from weave_router.node.records import NodeFacts, Records
from weave_runtime.tasks.retried import failures
from weave_runtime.testing.store import FakeStore
from weave_runtime.testing.waiting import in_virtual_time


@pytest.mark.parametrize(
    ("write", "lasting"),
    [
        (lambda records: records.put_facts(NodeFacts()), 1),
        (lambda records: records.drop(AttachmentKey("weave", ContainerId("c1"), "eth0")), 0),
    ],
)
async def test_only_facts_of_the_node_must_survive_a_power_cut(
    write: Callable[[Records], None], lasting: int
) -> None:
    store = FakeStore()
    await store.commit({"format": b"is written"})
    records, before = Records(store), store.backend.lasting_writes
    writer = asyncio.create_task(records.run())

    write(records)
    await records.written()

    assert store.backend.lasting_writes - before == lasting
    writer.cancel()


@pytest.mark.usefixtures("no_patience")
@in_virtual_time
async def test_changes_are_written_after_a_failure(caplog: pytest.LogCaptureFixture) -> None:
    """A record of a removed pod would otherwise stay, and take the address of another one."""
    store = FakeStore({"attachment/weave/c1/eth0": b"old"})
    records = Records(store)
    writer = asyncio.create_task(records.run())
    store.backend.failure = OSError(28, "No space left on device")

    await records.forget(AttachmentKey("weave", ContainerId("c1"), "eth0"))
    await asyncio.sleep(60)
    assert "attachment/weave/c1/eth0" in store.backend.entries
    (failure,) = failures()
    store.backend.failure = None
    await asyncio.sleep(60)

    assert "attachment/weave/c1/eth0" not in store.backend.entries
    assert "No space left on device" in failure
    assert caplog.messages.count(failure) == 1
    assert not failures()
    writer.cancel()


@in_virtual_time
async def test_changes_in_quick_succession_are_written_together() -> None:
    store = FakeStore()
    records = Records(store)
    writer = asyncio.create_task(records.run())

    for name in ("c1", "c2"):
        records.drop(AttachmentKey("weave", ContainerId(name), "eth0"))
        await asyncio.sleep(0.01)
    await asyncio.sleep(1)

    assert store.backend.writes == 1
    writer.cancel()
