"""Coordination follows the address of its Redis to a new primary."""

from __future__ import annotations

import socket
from contextlib import AsyncExitStack

import pytest
import redis

from services.gossip.tests.shell.coordination_places import running_redis
from weave_gossip.coordination.redis import RedisCoordination
from weave_runtime.rpc.coordination import CoordinationAwayError


async def test_swap_after_a_refusal_reaches_the_new_primary():
    async with AsyncExitStack() as stack:
        old, new = (stack.enter_context(running_redis()) for _ in range(2))
        silent = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        coordination = RedisCoordination(f"unix://{old.path}?durable=yes", "")
        stack.push_async_callback(coordination.close)
        await coordination.compare_and_swap("a", 0, b"1")
        with redis.Redis.from_url(f"unix://{old.path}") as client:
            client.replicaof(*silent.getsockname())
        new.path.rename(old.path)

        with pytest.raises(CoordinationAwayError, match="read only"):
            await coordination.compare_and_swap("b", 0, b"2")

        assert await coordination.compare_and_swap("b", 0, b"2") == 1
