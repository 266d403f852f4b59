"""The contract of all stores, tested with memory, SQLite and a real Redis."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from libs.runtime.tests.store_places import FIRST, Place, committed, place
from weave_runtime.store import Store, StoreError
from weave_runtime.testing.store import FakeStore, MemoryBackend

__all__ = ["place"]


def writes_of(store: Store, monkeypatch: pytest.MonkeyPatch) -> tuple[list[Any], asyncio.Event]:
    """The later writes to the backend. The first one sets the event."""
    begun = asyncio.Event()
    writes: list[Any] = []
    write = store._backend.write

    async def counted(batch: Any, *, until_boot: bool) -> None:
        writes.append(batch)
        begun.set()
        await write(batch, until_boot=until_boot)

    monkeypatch.setattr(store._backend, "write", counted)
    return writes, begun


async def test_committed_entries_are_there_after_reopening(place: Place) -> None:
    batch: dict[str, bytes | None] = {"a": b"1", "b": b"\x00\xff", "empty": b""}

    assert await committed(place, batch) == batch


async def test_none_removes_an_entry(place: Place) -> None:
    found = await committed(place, {"a": b"1", "b": b"2"}, {"a": None, "unknown": None, "c": b"3"})

    assert found == {"b": b"2", "c": b"3"}


async def test_later_commit_wins(place: Place) -> None:
    assert await committed(place, {"a": b"1"}, {"a": b"2"}) == {"a": b"2"}


async def test_new_store_is_empty(place: Place) -> None:
    async with await place.open() as store:
        assert await store.load() == {}


async def test_empty_commit_is_not_an_error(place: Place) -> None:
    assert await committed(place, {}) == {}


async def test_large_value_is_kept(place: Place) -> None:
    value = bytes(range(256)) * 4096

    assert await committed(place, {"a": value}) == {"a": value}


@pytest.mark.parametrize("prefix", ["a/", "a%", "a_", "a*", "a[", "é", "a\x00", "\U0010ffff"])
async def test_prefix_is_taken_literally(place: Place, prefix: str) -> None:
    others = {"a": b"", "ab": b"", "b": b"", "A/": b""}
    mine = {prefix: b"1", prefix + "x": b"2", prefix + "\U0010ffff": b"3"}

    async with await place.open() as store:
        await store.commit(others | mine)

        assert await store.load(prefix) == mine


async def test_concurrent_commits_share_a_write(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with await place.open() as store:
        writes, _ = writes_of(store, monkeypatch)
        async with asyncio.TaskGroup() as group:
            for n in range(100):
                group.create_task(store.commit({str(n): b"x"}))

        assert len(await store.load()) == 100
        assert len(writes) == 1


async def test_commits_made_during_a_write_share_the_next(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with await place.open() as store:
        writes, begun = writes_of(store, monkeypatch)
        first = asyncio.ensure_future(store.commit({"first": b"x"}))
        await begun.wait()
        async with asyncio.TaskGroup() as group:
            for n in range(100):
                group.create_task(store.commit({str(n): b"x"}))
        await first

        assert len(writes) == 2


async def test_order_of_concurrent_commits_is_that_of_the_calls(place: Place) -> None:
    async with await place.open() as store:
        async with asyncio.TaskGroup() as group:
            group.create_task(store.commit({"a": b"1", "b": b"1"}))
            group.create_task(store.commit({"a": None}))
            group.create_task(store.commit({"b": b"3"}))

        assert await store.load() == {"b": b"3"}


async def test_cancelled_commit_does_not_disturb_others(place: Place) -> None:
    async with await place.open() as store:
        cancelled = asyncio.ensure_future(store.commit({"a": b"1"}))
        other = asyncio.ensure_future(store.commit({"b": b"2"}))
        await asyncio.sleep(0)
        cancelled.cancel()
        await other

        assert (await store.load("b")) == {"b": b"2"}
        with pytest.raises(asyncio.CancelledError):
            await cancelled


async def test_full_disk_is_reported_to_all_callers_until_there_is_room(place: Place) -> None:
    async with await place.open() as store:
        await store.commit({"before": b"1"})

        with place.full():
            failures = await asyncio.gather(
                *(store.commit({"before": None, str(n): bytes(100_000)}) for n in range(3)),
                return_exceptions=True,
            )

        assert [type(failure) for failure in failures] == [StoreError] * 3
        assert "cannot be written" in str(failures[0])
        assert await store.load() == {"before": b"1"}
        await store.commit({"after": b"2"})
        assert await store.load() == {"before": b"1", "after": b"2"}
    async with await place.open() as store:
        assert await store.load() == {"before": b"1", "after": b"2"}


async def test_close_waits_for_running_commits(place: Place) -> None:
    store = await place.open()
    commit = asyncio.ensure_future(store.commit({"a": b"1"}))
    await asyncio.sleep(0)

    await store.close()

    await commit
    async with await place.open() as store:
        assert await store.load() == {"a": b"1"}


async def test_closed_store_refuses_commits(place: Place) -> None:
    store = await place.open()
    await store.close()
    await store.close()

    with pytest.raises(StoreError, match="is closed"):
        await store.commit({"a": b"1"})


async def test_fake_store_survives_a_restart_of_its_service() -> None:
    store = FakeStore()
    await store.commit({"a": b"1"})

    assert await FakeStore(store.backend.entries).load() == {"a": b"1"}


async def test_store_closes_although_its_backend_does_not_answer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class Silent(MemoryBackend):
        async def write(self, _batch: object, *, until_boot: bool) -> None:
            await asyncio.Event().wait()

    monkeypatch.setattr("weave_runtime.store.protocol._LAST_COMMIT_S", 0.01)
    store = await Store.open(Silent(), FIRST)
    commits = [asyncio.create_task(store.commit({key: b"x"})) for key in "ab"]
    await asyncio.sleep(0)

    async with asyncio.timeout(10):
        await store.close()
        outcomes = await asyncio.gather(*commits, return_exceptions=True)

    assert [type(outcome) for outcome in outcomes] == [StoreError, StoreError]
