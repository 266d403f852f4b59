"""A mirror follows the objects of a fake API server, also after outages."""

from __future__ import annotations

import asyncio
import gc
import random
import weakref
from pathlib import Path
from typing import Any

import pytest

from weave_kubernetes import follower
from weave_kubernetes.mirror import Mirror
from weave_kubernetes.testing.api_server import FakeApiServer, node
from weave_runtime.tasks.retried import failures
from weave_runtime.testing.waiting import eventually

NODES = "/api/v1/nodes"


class Followed:
    """A running mirror, and the states that it reported."""

    def __init__(self, server: FakeApiServer) -> None:
        self.seen: list[set[str]] = []
        self._told = asyncio.Event()
        self._task = asyncio.ensure_future(
            Mirror[Any](
                server.client(), NODES, lambda item: item, self._changed, random.Random(1)
            ).run()
        )

    def _changed(self, objects: dict[str, Any]) -> None:
        self.seen.append(set(objects))
        self._told.set()

    async def until(self, names: set[str]) -> None:
        async with asyncio.timeout(10):
            while not self.seen or self.seen[-1] != names:
                await self._told.wait()
                self._told.clear()

    async def end(self) -> None:
        self._task.cancel()
        await asyncio.wait({self._task})


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(follower, "FIRST_RETRY_S", 0.01)
    monkeypatch.setattr(follower, "LONGEST_RETRY_S", 0.05)


async def test_mirror_follows_new_and_deleted_objects(server: FakeApiServer) -> None:
    await server.put(f"{NODES}/a", node("a"))
    followed = Followed(server)
    await followed.until({"a"})

    await server.put(f"{NODES}/b", node("b"))
    await followed.until({"a", "b"})
    await server.delete(f"{NODES}/a")
    await followed.until({"b"})

    await followed.end()


@pytest.mark.usefixtures("no_patience")
async def test_lost_api_server_is_a_failure_until_it_is_back(server: FakeApiServer) -> None:
    followed = Followed(server)
    await followed.until(set())

    server.is_away = True
    server.cut()
    await eventually(lambda: "cannot follow the API server" in str(failures()))
    server.is_away = False

    await eventually(lambda: not failures())
    await followed.end()


async def test_mirror_ignores_changes_of_unused_fields(server: FakeApiServer) -> None:
    await server.put(f"{NODES}/a", node("a"))
    told: list[dict[str, str]] = []
    follower = Mirror(
        server.client(),
        NODES,
        lambda item: str(item["metadata"]["uid"]),
        lambda uids: told.append(dict(uids)),
        random.Random(1),
    )
    task = asyncio.ensure_future(follower.run())
    await eventually(lambda: told)

    await server.put(f"{NODES}/a", node("a", "10.0.0.1"))
    await server.put(f"{NODES}/a", node("a", uid="other"))
    await eventually(lambda: len(told) == 2)
    task.cancel()
    await asyncio.wait({task})

    assert told == [{"a": "uid-a"}, {"a": "other"}]


async def test_mirror_frees_an_object_when_it_is_gone(server: FakeApiServer) -> None:
    class Parsed:
        """Can be referred to weakly."""

    parsed: list[weakref.ref[Parsed]] = []

    def parse(_: object) -> Parsed:
        made = Parsed()
        parsed.append(weakref.ref(made))
        return made

    await server.put(f"{NODES}/a", node("a"))
    states: asyncio.Queue[int] = asyncio.Queue()
    mirror = Mirror[Any](
        server.client(), NODES, parse, lambda all_: states.put_nowait(len(all_)), random.Random(1)
    )
    task = asyncio.ensure_future(mirror.run())
    async with asyncio.timeout(10):
        assert await states.get() == 1
        await server.delete(f"{NODES}/a")
        assert await states.get() == 0
    gc.collect()
    left = [each() for each in parsed]
    task.cancel()
    await asyncio.wait({task})

    assert left == [None]


async def test_mirror_continues_after_an_outage_of_the_server(server: FakeApiServer) -> None:
    await server.put(f"{NODES}/a", node("a"))
    followed = Followed(server)
    await followed.until({"a"})

    server.is_away = True
    server.cut()
    await server.put(f"{NODES}/b", node("b"))
    server.is_away = False

    await followed.until({"a", "b"})
    await followed.end()


async def test_mirror_continues_with_a_new_token(server: FakeApiServer, tmp_path: Path) -> None:
    """After an hour without an API server, the token has expired, and the kubelet could not
    replace it in that time."""
    await server.put(f"{NODES}/a", node("a"))
    followed = Followed(server)
    await followed.until({"a"})

    server.is_away, server.token = True, "of the next hour"
    server.cut()
    await server.put(f"{NODES}/b", node("b"))
    server.is_away = False
    refused = len(server.requests)
    await eventually(lambda: len(server.requests) >= refused + 3)
    unseen = followed.seen[-1]
    (tmp_path / "token").write_text(server.token)

    await followed.until({"a", "b"})
    await followed.end()
    assert unseen == {"a"}


async def test_mirror_lists_again_when_its_version_is_too_old(server: FakeApiServer) -> None:
    await server.put(f"{NODES}/a", node("a"))
    followed = Followed(server)
    await followed.until({"a"})

    await server.put(f"{NODES}/b", node("b"))
    await server.forget_history()
    await server.put(f"{NODES}/c", node("c"))

    await followed.until({"a", "b", "c"})
    await followed.end()


async def test_mirror_resumes_without_a_list_after_a_cut_and_429(server):
    followed = Followed(server)
    await eventually(lambda: len(server.requests) == 2)

    server.retry_after = ["0", "soon"]
    server.cut()
    await server.put(f"{NODES}/a", node("a"))

    await followed.until({"a"})
    await followed.end()
    assert sum("limit=250" in each for each in server.requests) == 1
