"""Chart values come from a ConfigMap, and the last good ones stay."""

import asyncio
import contextlib

import pytest

from weave_kubernetes.settings import SettingsFollower
from weave_kubernetes.testing.fixtures import server
from weave_runtime.filesystem import live_settings
from weave_runtime.tasks import retried

__all__ = ["server"]

PATH = "/api/v1/namespaces/ns/configmaps/settings"


async def put(server, **data):
    await server.put(PATH, {"metadata": {"namespace": "ns", "name": "settings"}, "data": data})


@contextlib.asynccontextmanager
async def following(server, folder):
    applied = asyncio.Queue()
    parsers = {"a": int, "b": int}
    follower = SettingsFollower(server.client(), "ns/settings", parsers, folder, applied.put_nowait)
    await follower.start()
    task = asyncio.create_task(follower.run())
    try:
        await asyncio.sleep(0)
        yield applied
    finally:
        task.cancel()
        await asyncio.wait([task])


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    monkeypatch.setattr(retried, "PATIENCE_S", 0)


@pytest.mark.parametrize(
    ("data", "values", "cause"),
    [
        ({"a": "x", "b": "3"}, {"a": "1", "b": "3"}, "invalid literal"),
        ({"b": "3"}, {"a": "1", "b": "3"}, "it lacks that key"),
        (None, {"a": "1", "b": "2"}, "it does not exist"),
    ],
)
async def test_last_good_value_stays_until_there_is_another(server, tmp_path, data, values, cause):
    await put(server, a="1", b="2")
    async with following(server, tmp_path) as applied:
        first = await applied.get()

        await (put(server, **data) if data else server.delete(PATH))

        assert await applied.get() == live_settings.Settings(values, first.version)
        assert f"cannot take a from the ConfigMap ns/settings: {cause}" in retried.failures()[0]
        await put(server, a="4", b="5")
        assert (await applied.get()).version > first.version
        assert retried.failures() == []


async def test_next_process_has_the_values_without_the_config_map(server, tmp_path):
    await put(server, a="1", b="2")
    async with following(server, tmp_path):
        await server.delete(PATH)

    async with following(server, tmp_path) as applied:
        assert applied.get_nowait().values == {"a": "1", "b": "2"}


@pytest.mark.parametrize(("is_away", "value"), [(False, "3"), (True, "1")])
async def test_stored_values_apply_only_without_an_answer(server, tmp_path, is_away, value):
    live_settings.write(tmp_path, live_settings.Settings({"a": "1", "b": "2"}))
    await put(server, a="3", b="4")
    server.is_away = is_away

    async with following(server, tmp_path) as applied:
        assert applied.get_nowait().values["a"] == value


async def test_nothing_is_known_after_a_failed_first_request(server, tmp_path):
    server.is_away = True
    follower = SettingsFollower(server.client(), "ns/settings", {"a": int}, tmp_path, print)

    await follower.start()

    assert not follower.is_known.is_set()


async def test_new_node_applies_nothing_without_the_config_map(server, tmp_path):
    async with following(server, tmp_path) as applied:
        assert applied.empty()
        assert "This node has no value yet" in retried.failures()[0]
