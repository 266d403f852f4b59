"""CheckedFollower knows when it misses events, at a fake API server that misbehaves."""

from __future__ import annotations

import asyncio
import random
import time

import pytest

from weave_kubernetes import api, follower, freshness
from weave_kubernetes.freshness import Cause, CheckedFollower
from weave_kubernetes.mirror import Mirror
from weave_kubernetes.testing import api_server
from weave_kubernetes.testing.api_server import TOKEN, node
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

NODES = "/api/v1/nodes"


@pytest.fixture
async def checked(server, monkeypatch):
    monkeypatch.setattr(follower, "FIRST_RETRY_S", 0.01)
    monkeypatch.setattr(freshness, "SHORT_WATCH_S", 1)
    client, rng = server.client(), random.Random(1)
    mirror = Mirror(client, NODES, lambda item: item, lambda _: None, rng)
    made = CheckedFollower(client, NODES, mirror, mirror, rng)
    task = asyncio.ensure_future(made.run())
    await eventually(lambda: watches(server))
    yield made
    await cancel_until_done(task)
    client.close()


def watches(server):
    return sum("watch=1" in each for each in server.requests)


@pytest.mark.parametrize(
    ("name", "wrong", "right", "cause"),
    [
        ("token", "another", TOKEN, Cause.UNAUTHORIZED),
        ("forbidden", {"GET"}, set(), Cause.FORBIDDEN),
        ("is_away", True, False, Cause.UNREACHABLE),
    ],
)
async def test_lapse_lasts_from_the_first_failure_to_the_next_event(
    server, checked, name, wrong, right, cause
):
    assert checked.lapse is None
    begun = time.time()

    setattr(server, name, wrong)
    server.cut()
    await eventually(lambda: checked.lapse and checked.lapse.cause is cause)
    first = checked.lapse
    await eventually(lambda: checked.lapse is not first)

    assert begun <= first.since_unix_s == checked.lapse.since_unix_s
    setattr(server, name, right)
    await server.put(f"{NODES}/a", node("a"))
    await eventually(lambda: checked.lapse is None)


@pytest.mark.slow
async def test_open_watch_that_carries_nothing_is_a_lapse(server, checked, monkeypatch):
    """As behind a proxy that buffers: each watch begins, and never ends."""
    monkeypatch.setattr(freshness, "SILENT_S", 1.6)
    monkeypatch.setattr(api, "TIMEOUT_S", 0.5)
    # The wait for the next event has the new limit.
    await server.put(f"{NODES}/a", node("a"))
    await eventually(lambda: checked.version >= 101)
    heard = time.time()

    with monkeypatch.context() as patch:
        patch.setattr(api_server, "_write_chunk", lambda *_: None)
        await eventually(lambda: checked.lapse)
        lapse = checked.lapse

    assert lapse.cause is Cause.SILENT
    assert lapse.since_unix_s <= heard
    await eventually(lambda: checked.lapse is None)


@pytest.mark.slow
async def test_quiet_cluster_is_no_lapse(server, checked, monkeypatch):
    monkeypatch.setattr(freshness, "SILENT_S", 1.2)
    await server.put(f"{NODES}/a", node("a"))
    lapses = set()

    await eventually(lambda: lapses.add(checked.lapse) or watches(server) == 3)

    assert lapses == {None}
