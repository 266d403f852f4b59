"""Follower at servers that misbehave, in virtual time: it never asks again and again."""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, Page
from weave_kubernetes.follower import LONGEST_RETRY_S, Follower
from weave_kubernetes.mirror import Mirror
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import in_virtual_time

HOUR_S = 3600.0
GONE = b'{"type": "ERROR", "object": {"code": 410, "message": "too old"}}'


class Misbehaving(ApiClient):
    """Answers each list. `watched` is called at the start of each watch and gives its events."""

    def __init__(self, watched: Callable[[], list[bytes]], lasts_s: float) -> None:
        super().__init__("api.example", 443, Path("/nowhere"))
        self.lists = 0
        self.watches = 0
        self._watched = watched
        self._lasts_s = lasts_s

    async def pages(self, path: str, decode: Callable[[bytes], Page[Any]]) -> tuple[list[Any], str]:
        self.lists += 1
        return decode(json.dumps({"items": [{"metadata": {"name": "a"}}]}).encode()).items, "1"

    async def newest_version(self, path: str) -> str:
        return "1"

    async def watch(self, path: str, version: str, *_: int, **__: object) -> AsyncIterator[bytes]:
        self.watches += 1
        await asyncio.sleep(self._lasts_s)
        for line in self._watched():
            yield line


async def follow_for_an_hour(api: ApiClient) -> None:
    mirror = Mirror[Any](api, "/api/v1/nodes", lambda item: item, lambda _: None, random.Random(1))
    task = asyncio.ensure_future(mirror.run())
    await asyncio.sleep(HOUR_S)
    task.cancel()
    await asyncio.wait({task})


def end() -> list[bytes]:
    return []


def forget() -> list[bytes]:
    return [GONE]


def refuse() -> list[bytes]:
    raise ApiRefused(403, "watching is forbidden")


def fail() -> list[bytes]:
    raise ApiAway("a proxy answers 502")


@pytest.mark.parametrize("watched", [end, forget, refuse, fail])
@in_virtual_time
async def test_follower_waits_longer_each_time_a_watch_ends_at_once(
    watched: Callable[[], list[bytes]],
) -> None:
    # Without any pause the clock would stand still, and the test would never end.
    api = Misbehaving(watched, lasts_s=0.001)

    await follow_for_an_hour(api)

    assert HOUR_S / LONGEST_RETRY_S / 2 < api.watches < 2 * HOUR_S / LONGEST_RETRY_S


@in_virtual_time
async def test_follower_watches_on_without_a_pause_when_the_server_ends_a_long_watch() -> None:
    api = Misbehaving(end, lasts_s=240.0)

    await follow_for_an_hour(api)

    assert (api.lists, api.watches) == (1, HOUR_S / 240)


def lag() -> list[bytes]:
    status = {"code": 504, "message": "Timeout: Too large resource version: 9, current: 1"}
    return [json.dumps({"type": "ERROR", "object": status}).encode()]


def garble() -> list[bytes]:
    return [b"?"]


@pytest.mark.parametrize("watched", [end, refuse, fail, forget, lag, garble])
@in_virtual_time
async def test_follower_lists_again_only_when_its_version_is_of_no_use(watched):
    api = Misbehaving(watched, lasts_s=0.001)

    await follow_for_an_hour(api)

    assert api.lists == (api.watches if watched in (forget, lag, garble) else 1)


@in_virtual_time
async def test_list_follows_at_once_if_the_version_has_expired_during_an_outage():
    times = []

    def restarted():
        times.append(asyncio.get_running_loop().time())
        if len(times) < 10:
            raise ApiAway("connection refused")
        return forget()

    await follow_for_an_hour(Misbehaving(restarted, lasts_s=0.001))

    assert times[10] - times[9] < 1 < times[11] - times[10]


class Cached:
    """A server with a version in its cache, and one in etcd. A list names its origin."""

    cache = etcd = "100"

    async def pages(self, _path, _decode, *, may_be_stale=False):
        return (["cache"], self.cache) if may_be_stale else (["etcd"], self.etcd)

    async def newest_version(self, _path):
        return self.etcd


@pytest.mark.parametrize(
    ("cache", "etcd", "origin"),
    [("100", "120", "cache"), ("99", "120", "etcd"), ("50", "50", "cache")],
    ids=["current", "behind", "restored"],
)
async def test_second_list_of_a_node_goes_back_only_if_etcd_has(cache, etcd, origin):
    api, listener = Cached(), Mock()
    path = "/api/v1/pods?fieldSelector=spec.nodeName=a"
    follower = Follower(api, path, Mock(), listener, random.Random(1))
    await follower.read_list()
    api.cache, api.etcd = cache, etcd

    await follower.read_list()

    assert [each.args[0] for each in listener.listed.call_args_list] == [["cache"], [origin]]


class Returning(Misbehaving):
    """Is away until `back_s`. Then it accepts each watch, which fails after `lasts_s`."""

    def __init__(self, back_s: float, lasts_s: float) -> None:
        super().__init__(fail, lasts_s)
        self.opened: dict[str, float] = {}
        self._back_s = asyncio.get_running_loop().time() + back_s

    async def watch(self, path: str, version: str, *_: int, **given: Any) -> AsyncIterator[bytes]:
        now = asyncio.get_running_loop().time()
        if now < self._back_s:
            raise ApiAway("connection refused")
        self.opened.setdefault(path, now)
        given["on_open"]()
        async for line in super().watch(path, version):
            yield line


async def follow_kinds(api: ApiClient, count: int) -> None:
    mirrors = [
        Mirror[Any](api, f"/kind{n}", lambda item: item, lambda _: None, random.Random(n))
        for n in range(count)
    ]
    tasks = [asyncio.ensure_future(each.run()) for each in mirrors]
    await asyncio.sleep(HOUR_S)
    await cancel_until_done(*tasks)


@in_virtual_time
async def test_first_watch_after_an_outage_wakes_the_others() -> None:
    api = Returning(back_s=300, lasts_s=HOUR_S)

    await follow_kinds(api, 6)

    assert len(api.opened) == 6
    assert max(api.opened.values()) - min(api.opened.values()) < 1


@in_virtual_time
async def test_watches_that_break_at_once_do_not_keep_waking_each_other() -> None:
    api = Returning(back_s=0, lasts_s=0.1)

    await follow_kinds(api, 3)

    assert api.watches < 3 * 1.5 * HOUR_S / LONGEST_RETRY_S
