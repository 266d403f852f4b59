"""Without the API server, Coordination returns its last known entries, also after a restart."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing
from pathlib import Path

import pytest

from weave_gossip.kubernetes import configmap
from weave_gossip.kubernetes.configmap import ConfigMapCoordination
from weave_gossip.kubernetes.kept import KeptEntries
from weave_kubernetes import follower
from weave_kubernetes.testing.api_server import FakeApiServer
from weave_runtime.rpc.coordination import CoordinationAwayError, Entry
from weave_runtime.rpc.watch import Synced
from weave_runtime.store import Store, StoreError, open_store
from weave_runtime.testing.waiting import eventually, first_result

RING = Entry(1, b"ring")


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(follower, "FIRST_RETRY_S", 0.01)
    monkeypatch.setattr(follower, "LONGEST_RETRY_S", 0.05)


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    async with await open_store("", tmp_path / "state", owner="test") as opened:
        yield opened


@pytest.fixture
def boot_id(tmp_path: Path) -> Path:
    path = tmp_path / "boot_id"
    path.write_text("first boot")
    return path


@pytest.fixture
def other_boot_id(tmp_path: Path) -> Path:
    path = tmp_path / "other_boot_id"
    path.write_text("second boot")
    return path


class Agent:
    """One run of the process."""

    def __init__(self, server: FakeApiServer, kept: KeptEntries) -> None:
        self._kept = kept
        self.coordination = ConfigMapCoordination(
            server.client(), "ns", "weave-net", random.Random(1), kept
        )
        self._task = asyncio.ensure_future(self.coordination.follow())

    async def synced(self) -> dict[str, Entry]:
        """The first entries that a watcher gets."""
        async with (
            asyncio.timeout(10),
            aclosing(self.coordination.entries.subscribe()) as events,
        ):
            async for event in events:
                if isinstance(event, Synced):
                    break
        return dict(self.coordination.entries.items)

    async def has_kept(self, entries: dict[str, Entry] | None) -> None:
        async def is_kept() -> bool | None:
            return await self._kept.load() == entries or None

        await first_result(is_kept)

    async def end(self) -> None:
        self._task.cancel()
        await asyncio.wait({self._task})


async def test_configmap_reads_work_while_the_api_server_is_unreachable(
    server: FakeApiServer, store: Store, boot_id: Path
) -> None:
    agent = Agent(server, KeptEntries(store, boot_id))
    await agent.coordination.compare_and_swap("ipam/ring", 0, b"ring")
    await agent.has_kept({"ipam/ring": RING})
    server.is_away = True
    server.cut()

    assert await agent.coordination.get("ipam/ring") == RING
    assert await agent.coordination.get("ipam/other") is None
    with pytest.raises(CoordinationAwayError):
        await agent.coordination.compare_and_swap("ipam/ring", 1, b"other")
    await agent.end()


async def test_restarted_agent_reads_stored_entries_while_the_api_server_is_unreachable(
    server: FakeApiServer, store: Store, boot_id: Path
) -> None:
    before = Agent(server, KeptEntries(store, boot_id))
    await before.coordination.compare_and_swap("ipam/ring", 0, b"ring")
    await before.has_kept({"ipam/ring": RING})
    await before.end()
    server.is_away = True
    server.cut()

    after = Agent(server, KeptEntries(store, boot_id))

    assert await after.synced() == {"ipam/ring": RING}
    assert await after.coordination.get("ipam/ring") == RING
    server.is_away = False
    other = ConfigMapCoordination(server.client(), "ns", "weave-net", random.Random(2))
    await other.compare_and_swap("ipam/fence", 0, b"gone")
    await eventually(lambda: "ipam/fence" in after.coordination.entries.items)
    await after.end()


async def test_stored_entries_are_ignored_after_a_reboot(
    server: FakeApiServer, store: Store, boot_id: Path, other_boot_id: Path
) -> None:
    before = Agent(server, KeptEntries(store, boot_id))
    await before.coordination.compare_and_swap("ipam/ring", 0, b"ring")
    await before.has_kept({"ipam/ring": RING})
    await before.end()
    server.is_away = True
    server.cut()
    after = Agent(server, KeptEntries(store, other_boot_id))

    with pytest.raises(CoordinationAwayError):
        await after.coordination.get("ipam/ring")
    await after.end()


async def test_entries_are_stored_later_when_the_store_failed(
    server: FakeApiServer, store: Store, boot_id: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(configmap, "KEEP_AGAIN_S", 0.01)
    kept = KeptEntries(store, boot_id)
    save, failures = kept.save, [StoreError("the disk is full")] * 3

    async def fail_first(entries: Mapping[str, Entry]) -> None:
        if failures:
            raise failures.pop()
        await save(entries)

    monkeypatch.setattr(kept, "save", fail_first)
    agent = Agent(server, kept)
    await agent.coordination.compare_and_swap("ipam/ring", 0, b"ring")

    await agent.has_kept({"ipam/ring": RING})
    await agent.end()


async def test_stored_request_to_uninstall_keeps_the_other_keys_readable(server):
    data = {"uninstall": "yes", "ranges": "1:eA=="}
    await server.put("/api/v1/namespaces/ns/configmaps/weave-net", {"data": data})

    entry = await ConfigMapCoordination(server.client(), "ns", "weave-net").get("ranges")

    assert entry == Entry(1, b"x")
