"""One contract for every back-end of Coordination."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from typing import Any

import pytest
import redis.asyncio

from services.gossip.tests.shell.coordination_places import (
    api_server,
    open_shared,
    outage,
    redis_server,
    running_redis,
    seen,
)
from weave_gossip.coordination.file import FileCoordination
from weave_gossip.coordination.redis import RedisCoordination
from weave_model.errors import Invalid
from weave_runtime.rpc.coordination import (
    MAX_KEY_BYTES,
    MAX_VALUE_BYTES,
    CoordinationAwayError,
    Entry,
    RevisionConflictError,
)
from weave_runtime.testing.lost_errors import lost_errors

__all__ = ["api_server", "open_shared", "outage", "redis_server"]


async def test_get_returns_nothing_for_an_absent_key(open_shared: Any) -> None:
    coordination = await open_shared()

    assert await coordination.get("ring/4") is None


async def test_compare_and_swap_lets_the_first_writer_win(open_shared: Any) -> None:
    one, other = await open_shared(), await open_shared()

    revision = await one.compare_and_swap("ring/4", 0, b"mine")

    with pytest.raises(RevisionConflictError, match="'ring/4' has revision 1, not 0"):
        await other.compare_and_swap("ring/4", 0, b"theirs")
    assert revision == 1
    assert await other.get("ring/4") == Entry(1, b"mine")


async def test_compare_and_swap_raises_the_revision(open_shared: Any) -> None:
    one, other = await open_shared(), await open_shared()

    revisions = [
        await one.compare_and_swap("fence", 0, b"a"),
        await other.compare_and_swap("fence", 1, b"b"),
        await one.compare_and_swap("fence", 2, b"c"),
    ]

    assert revisions == [1, 2, 3]
    assert await other.get("fence") == Entry(3, b"c")


async def test_compare_and_swap_succeeds_for_one_of_many_writers(open_shared: Any) -> None:
    peers = [await open_shared() for _ in range(4)]

    outcomes = await asyncio.gather(
        *(peer.compare_and_swap("ring", 0, bytes([n])) for n, peer in enumerate(peers)),
        return_exceptions=True,
    )

    assert sorted(map(str, outcomes)) == ["'ring' has revision 1, not 0"] * 3 + ["1"]


async def test_coordination_stores_any_bytes(open_shared: Any) -> None:
    coordination = await open_shared()
    value = bytes(range(256)) + b":1:\r\n"

    await coordination.compare_and_swap("key with: odd/characters\n", 0, value)

    assert await coordination.get("key with: odd/characters\n") == Entry(1, value)


async def test_watchers_see_writes_of_others(open_shared: Any) -> None:
    one, other = await open_shared(), await open_shared()
    await one.compare_and_swap("a", 0, b"1")
    watching = asyncio.ensure_future(seen(other, 2))

    await one.compare_and_swap("b", 0, b"2")

    assert sorted(await watching) == [("a", Entry(1, b"1")), ("b", Entry(1, b"2"))]


async def test_writers_see_their_own_write_at_once(open_shared: Any) -> None:
    coordination = await open_shared()

    await coordination.compare_and_swap("a", 0, b"1")

    assert coordination.entries.items["a"] == Entry(1, b"1")


async def test_watch_continues_after_the_store_was_unreachable(
    open_shared: Any, outage: Any
) -> None:
    """While the store is unreachable, watchers keep their entries. Later writes reach them."""
    one, other = await open_shared(), await open_shared()
    await one.compare_and_swap("a", 0, b"1")
    await seen(other, 1)
    watching = asyncio.ensure_future(seen(other, 3))

    with outage():
        with pytest.raises(CoordinationAwayError):
            await one.compare_and_swap("a", 1, b"lost")
        assert other.entries.items["a"] == Entry(1, b"1")
    # The answered write is still there. The refused one is not.
    assert await one.get("a") == Entry(1, b"1")
    await one.compare_and_swap("a", 1, b"2")
    await one.compare_and_swap("b", 0, b"3")

    entries = await watching
    assert entries[0] == ("a", Entry(1, b"1"))
    assert dict(entries) == {"a": Entry(2, b"2"), "b": Entry(1, b"3")}


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [
        ("", b"", "may not be empty"),
        ("k" * (MAX_KEY_BYTES + 1), b"", "over the limit of 256 bytes"),
        ("k", bytes(MAX_VALUE_BYTES + 1), "65537 bytes, over the limit of 65536"),
    ],
    ids=["no key", "long key", "large value"],
)
async def test_compare_and_swap_refuses_a_value_over_the_limit(
    open_shared: Any, key: str, value: bytes, message: str
) -> None:
    coordination = await open_shared()

    with pytest.raises(Invalid, match=message):
        await coordination.compare_and_swap(key, 0, value)


async def test_entries_survive_the_process_that_wrote_them(open_shared: Any) -> None:
    one = await open_shared()
    await one.compare_and_swap("ring", 0, b"x")
    await one.close()

    later = await open_shared()

    assert await later.get("ring") == Entry(1, b"x")


@pytest.mark.parametrize("zeros", [0, 500])
async def test_empty_file_counts_as_lost_and_is_written_again(
    tmp_path: Path, zeros: int, caplog: pytest.LogCaptureFixture
) -> None:
    path = tmp_path / "coordination.json"
    path.write_bytes(bytes(zeros))
    coordination = FileCoordination(path)

    found = await coordination.get("a")
    revision = await coordination.compare_and_swap("a", 0, b"x")

    assert (found, revision) == (None, 1)
    assert f"{path} is empty" in caplog.text
    assert await FileCoordination(path).get("a") == Entry(1, b"x")


@pytest.mark.parametrize(
    "content",
    [b"no json", b"[]", b'{"oldest_reader":1}', b'{"schema":9,"oldest_reader":9,"entries":{}}'],
)
async def test_file_of_another_program_is_named_and_not_changed(
    tmp_path: Path, content: bytes
) -> None:
    path = tmp_path / "coordination.json"
    path.write_bytes(content)
    coordination = FileCoordination(path)

    with pytest.raises(CoordinationAwayError, match=str(path)):
        await coordination.get("a")
    with pytest.raises(CoordinationAwayError, match=str(path)):
        await coordination.compare_and_swap("a", 0, b"")

    assert path.read_bytes() == content


async def test_missing_directory_is_named(tmp_path: Path) -> None:
    coordination = FileCoordination(tmp_path / "missing" / "coordination.json")

    with pytest.raises(CoordinationAwayError, match="missing"):
        await coordination.compare_and_swap("a", 0, b"")


async def test_absent_redis_is_named_without_its_password(tmp_path: Path) -> None:
    coordination = RedisCoordination(f"unix://u:s3cret@{tmp_path}/none.sock", "")

    with pytest.raises(CoordinationAwayError, match=r"none\.sock") as caught:
        await coordination.get("a")
    await coordination.close()

    assert "s3cret" not in str(caught.value)


async def test_warning_names_a_redis_that_may_lose_values(caplog: pytest.LogCaptureFixture) -> None:
    with running_redis("--appendonly", "no") as server:
        coordination = RedisCoordination(f"unix://{server.path}", "durability")
        follower = asyncio.ensure_future(coordination.follow())

        await seen(coordination, 0)
        follower.cancel()
        await asyncio.wait({follower})
        await coordination.close()

    assert "may lose agreed values: set appendonly yes, appendfsync always" in caplog.text


async def test_follower_leaves_no_error_when_the_client_loses_its_cancellation(
    redis_server: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The client does so while it connects again, as it does after `close`."""
    is_reading = asyncio.Event()

    async def get_message(*_: object, **__: object) -> None:
        is_reading.set()
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        raise redis.ConnectionError("Connection closed by server.")

    monkeypatch.setattr(redis.asyncio.client.PubSub, "get_message", get_message)
    coordination = RedisCoordination(f"unix://{redis_server.path}", "stopping")

    with lost_errors() as lost:
        follower = asyncio.create_task(coordination.follow())
        await is_reading.wait()
        await coordination.close()
        follower.cancel()
        await asyncio.gather(follower, return_exceptions=True)
        assert follower.cancelled()
        del follower
        await asyncio.sleep(0)

    assert lost == []


async def test_error_explains_a_redis_that_refuses_connections() -> None:
    coordination = RedisCoordination("redis://:s3cret@127.0.0.1:1/0", "")

    with pytest.raises(CoordinationAwayError) as caught:
        await coordination.get("a")
    await coordination.close()

    assert str(caught.value) == "redis at 127.0.0.1:1: connection refused"
