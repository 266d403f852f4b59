import contextlib

import pytest
import redis

from services.gossip.tests.shell.coordination_places import running_redis
from tests.formats.recorded import restore
from weave_runtime.store import open_store


@pytest.fixture(scope="module")
def shared_redis():
    with running_redis("--appendonly", "yes", "--appendfsync", "always") as server:
        yield f"unix://{server.path}"


@pytest.fixture
def redis_url(shared_redis):
    with redis.Redis.from_url(shared_redis) as client:
        client.flushall()
    return shared_redis


@pytest.fixture(params=["sqlite", "redis"])
def store_url(request):
    return request.getfixturevalue("redis_url") if request.param == "redis" else ""


@pytest.fixture
async def opened(store_url, tmp_path):
    """`await opened(module, entries)`: the store as the service of that module has prepared it."""
    async with contextlib.AsyncExitStack() as stack:

        async def open_prepared(module, entries):
            await restore(entries, store_url, tmp_path)
            own = module.STATE_FORMAT
            store = await open_store(store_url, tmp_path, owner="sample", own_format=own)
            await stack.enter_async_context(store)
            await module.prepare(store, tmp_path)
            return store

        yield open_prepared
