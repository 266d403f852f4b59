"""Coordination as each release has stored it, in all three back-ends."""

import json
from types import SimpleNamespace

import pytest
import redis.asyncio

from tests.formats.recorded import NEWEST, each_sample, raw
from weave_gossip.coordination.file import FileCoordination
from weave_gossip.coordination.redis import RedisCoordination
from weave_gossip.kubernetes.configmap import ConfigMapCoordination
from weave_kubernetes.testing.api_server import FakeApiServer
from weave_runtime.rpc.coordination import CoordinationAwayError, Entry

HASH = "weave::coordination"
MAPS = "/api/v1/namespaces/kube-system/configmaps"
NEWER = {
    "file": json.dumps({"schema": 3, "oldest_reader": 2}),
    "redis": {HASH: {"weave.format": b"1:3 2".hex(), "other": "ff"}},
    "configmap": {"weave.format": "1:MyAy", "other": "?"},
}
DAMAGED = {
    "file": json.dumps({"schema": 1, "oldest_reader": 1, "entries": {"bad": {"revision": "?"}}}),
    "redis": {HASH: {"bad": "ff"}},
    "configmap": {"bad": "?"},
}


@pytest.fixture(params=["file", "redis", "configmap"])
async def place(request, tmp_path, redis_url):
    """A back-end. `write` and `read` reach its content in the form of a sample."""
    kind, path = request.param, tmp_path / "coordination.json"

    async def write(forms):
        path.write_text(forms["file"])
        await client.hset(HASH, mapping=raw(forms["redis"][HASH]))
        made = {"kind": "ConfigMap", "metadata": {"name": "weave-net"}, "data": forms["configmap"]}
        await api.request("POST", MAPS, made)

    async def read():
        if kind == "redis":
            return {HASH: {k.decode(): v.hex() for k, v in (await client.hgetall(HASH)).items()}}
        if kind == "configmap":
            return (await api.request("GET", f"{MAPS}/weave-net"))["data"]
        return path.read_text()

    async with (
        FakeApiServer(tmp_path).running() as server,
        redis.asyncio.from_url(redis_url) as client,
    ):
        api = server.client()
        backend = {
            "file": FileCoordination(path),
            "redis": RedisCoordination(redis_url, ""),
            "configmap": ConfigMapCoordination(api, "kube-system", "weave-net"),
        }[kind]
        yield SimpleNamespace(kind=kind, backend=backend, write=write, read=read)
        await backend.close()


@each_sample()
async def test_sample_is_read_whole(sample, place):
    await place.write(sample["coordination"])

    await place.backend.get("any")

    assert place.backend.entries.items == {
        key: Entry(revision, bytes.fromhex(value))
        for key, (revision, value) in sample["history"]["values"].items()
    }


async def test_newest_sample_is_written(place):
    for key, (revision, value) in NEWEST["history"]["values"].items():
        for expected in range(revision):
            await place.backend.compare_and_swap(key, expected, bytes.fromhex(value))

    assert await place.read() == NEWEST["coordination"][place.kind]


@pytest.mark.parametrize(("forms", "named"), [(NEWER, "(format|schema) 3"), (DAMAGED, "'bad'")])
async def test_unreadable_content_is_named_and_not_changed(place, forms, named):
    await place.write(forms)

    with pytest.raises(CoordinationAwayError, match=named):
        await place.backend.compare_and_swap("new", 0, b"value")

    assert await place.read() == forms[place.kind]
