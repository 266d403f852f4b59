"""The API server is unreachable for an hour, in virtual time. The known state stays, and tries stay
rare.

The tests cover these timers: the pauses between tries, up to 1.5 times `LONGEST_RETRY_S`, and the
15 s after which a peer without a Node departs. test_api.py covers the token, which expires
within an hour. The caches have no time limit (docs/adr/0010).
"""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from weave_gossip.core.status import PeerView
from weave_gossip.driver.views import Views
from weave_gossip.kubernetes.configmap import ConfigMapCoordination, encode_key
from weave_gossip.kubernetes.membership import Membership
from weave_kubernetes.api import TIMEOUT_S, ApiAway, ApiClient, Object, Page
from weave_kubernetes.follower import LONGEST_RETRY_S
from weave_kubernetes.survey import NODES
from weave_kubernetes.testing.api_server import node
from weave_model.peer import PeerName
from weave_runtime.rpc.coordination import CoordinationAwayError, Entry
from weave_runtime.store import Store
from weave_runtime.store.protocol import Format
from weave_runtime.testing.store import MemoryBackend
from weave_runtime.testing.waiting import in_virtual_time

HOUR_S = 3600.0
# The time limit of ipam for a call of gossip.
CALLERS_WAIT_S = 5.0
# A random part of up to one half spreads the tries of many agents.
MOST_BETWEEN_TRIES_S = 1.5 * LONGEST_RETRY_S
SELF, OTHER = (PeerName(bytes([0, 0, 0, 0, 0, n])) for n in (1, 2))
CONFIGMAPS = "/api/v1/namespaces/ns/configmaps"


class PlayedApi(ApiClient):
    """Answers from memory, or not at all. Counts the tries. It comes back from a backup."""

    def __init__(self) -> None:
        super().__init__("api.example", 443, Path("/nowhere"))
        self.is_away = False
        # Packets to the server are lost, so each try takes its whole time.
        self.hangs = False
        self.items: dict[str, list[Object]] = {NODES: [], CONFIGMAPS: []}
        self.lists: list[tuple[float, str]] = []
        self._broken = asyncio.Event()

    def leave(self) -> None:
        self.is_away = True
        self._broken.set()

    def come_back(self) -> None:
        self.is_away = False
        self._broken = asyncio.Event()

    async def request(
        self, method: str, path: str, body: Object | None = None, *, kind: str = ""
    ) -> Object:
        await self._answers()
        folder = path.rpartition("/")[0]
        return next(i for i in self.items[folder] if path.endswith(i["metadata"]["name"]))

    async def pages(self, path: str, decode: Callable[[bytes], Page[Any]]) -> tuple[list[Any], str]:
        path = path.partition("?")[0]
        self.lists.append((asyncio.get_running_loop().time(), path))
        await self._answers()
        return decode(json.dumps({"items": self.items[path]}).encode()).items, "1"

    async def newest_version(self, path: str) -> str:
        self.lists.append((asyncio.get_running_loop().time(), path))
        await self._answers()
        return "0"

    async def watch(self, path: str, version: str, *_: int, **__: object) -> AsyncIterator[bytes]:
        await self._answers()
        await self._broken.wait()
        await self._answers()
        yield b'{"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": "2"}}}'

    async def _answers(self) -> None:
        if self.is_away:
            await asyncio.sleep(TIMEOUT_S if self.hangs else 0)
            raise ApiAway("the API server at api.example:443 is unreachable")


def tries(api: PlayedApi, path: str, since: float) -> list[float]:
    return [moment for moment, listed in api.lists if listed == path and moment > since]


@in_virtual_time
async def test_outage_of_the_api_server_makes_no_peer_depart() -> None:
    api, views = PlayedApi(), Views()
    api.items[NODES] = [node("a", "127.0.0.1"), node("b", "10.0.0.2")]
    member = Membership(api, "a", 6783, await Store.open(MemoryBackend(), Format()))
    await member.start()
    # The machine does not answer, but its Node was in the last list of the server.
    views.peer_changed(PeerView(SELF, "a", True, True, 1, "uid-a"))
    views.peer_changed(PeerView(OTHER, "b", False, False, 1, "uid-b"))
    views.complete()
    loop = asyncio.get_running_loop()
    declared: list[frozenset[PeerName]] = []
    follower = asyncio.ensure_future(member.follow())
    judge = asyncio.ensure_future(member.judge(views, loop.time, declared.append))
    await asyncio.sleep(60)

    api.leave()
    left = loop.time()
    await asyncio.sleep(HOUR_S)
    during = list(declared)
    moments = tries(api, NODES, left)
    api.items[NODES] = [node("a", "127.0.0.1")]
    api.come_back()
    back = loop.time()
    while not declared[-1]:  # noqa: ASYNC110 - virtual time
        await asyncio.sleep(1)

    assert set(during) == {frozenset()}
    # Neither too rarely nor too often.
    assert HOUR_S / MOST_BETWEEN_TRIES_S < len(moments) < 2 * HOUR_S / LONGEST_RETRY_S + 10
    assert declared[-1] == {OTHER}
    assert loop.time() - back < MOST_BETWEEN_TRIES_S + 30
    follower.cancel()
    judge.cancel()


@pytest.mark.parametrize("hangs", [False, True])
@in_virtual_time
async def test_coordination_is_read_only_during_an_outage_of_the_api_server(*, hangs: bool) -> None:
    api, loop = PlayedApi(), asyncio.get_running_loop()
    api.hangs = hangs
    ring, later = Entry(1, b"ring"), Entry(2, b"ring")
    api.items[CONFIGMAPS] = [config_map(ring, "1")]
    coordination = ConfigMapCoordination(api, "ns", "weave-net", random.Random(1))
    follower = asyncio.ensure_future(coordination.follow())
    await asyncio.sleep(60)

    api.leave()
    for _ in range(60):
        await asyncio.sleep(HOUR_S / 60)
        async with asyncio.timeout(CALLERS_WAIT_S):
            assert await coordination.get("genesis/4") == ring
        with pytest.raises(CoordinationAwayError):
            await coordination.compare_and_swap("genesis/4", 1, b"other")
    api.items[CONFIGMAPS] = [config_map(later, "2")]
    api.come_back()
    back = loop.time()
    while coordination.entries.items.get("genesis/4") != later:  # noqa: ASYNC110 - virtual time
        await asyncio.sleep(1)

    assert loop.time() - back <= MOST_BETWEEN_TRIES_S + 1 + hangs * TIMEOUT_S
    follower.cancel()


def config_map(entry: Entry, version: str) -> Object:
    return {
        "metadata": {"name": "weave-net", "resourceVersion": version},
        "data": {encode_key("genesis/4"): f"{entry.revision}:cmluZw=="},
    }
