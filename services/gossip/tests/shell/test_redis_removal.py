"""An uninstall deletes the keys of one node from a shared Redis."""

import asyncio
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from weave_gossip.state.stored import new_name_entry
from weave_model.peer import PeerName
from weave_runtime.store import open_store
from weave_runtime.testing import RedisServer


@pytest.fixture
def redis_server():
    with tempfile.TemporaryDirectory(prefix="weave-") as folder:
        server = RedisServer(Path(folder))
        server.start()
        yield server
        server.kill()


async def fill(url, node):
    key, name = new_name_entry()
    owners = [f"gossip:{node}", f"router:{node}", f"npc:{node}", f"ipam:{PeerName(name)}"]
    for owner in owners:
        async with await open_store(url, Path("/nowhere"), owner=owner) as store:
            await store.commit({key: name})
    return {f"weave:{owner}:state" for owner in owners}


def remove(url, node):
    argv = [sys.executable, "-m", "weave_gossip.state.removal", node]
    env = os.environ | {"WEAVE_STORE_URL": url}
    return subprocess.run(argv, env=env, capture_output=True, text=True, check=False)


def test_keys_of_other_nodes_stay_also_at_a_second_run(redis_server):
    asyncio.run(fill(redis_server.url, "n1"))
    of_other = asyncio.run(fill(redis_server.url, "n10"))

    for _ in range(2):
        assert remove(redis_server.url, "n1").returncode == 0
        assert set(redis_server.ask("keys", "*").split()) == of_other


def test_failure_names_the_server_without_its_password(redis_server):
    ended = remove(f"{redis_server.url}?username=nobody&password=s3cret", "n1")

    assert ended.returncode == 1
    assert "must delete its keys from Redis at" in ended.stdout
    assert "s3cret" not in ended.stdout + ended.stderr
