"""An old list of Nodes does not make a peer count as deleted."""

from __future__ import annotations

import asyncio

import pytest

from weave_gossip.core.status import PeerView
from weave_gossip.kubernetes import membership
from weave_gossip.kubernetes.membership import Membership
from weave_gossip.kubernetes.nodes import NODES
from weave_gossip.views import Views
from weave_kubernetes.testing.api_server import FakeApiServer, node
from weave_model.peer import PeerName
from weave_runtime.store import Format, Store
from weave_runtime.testing.store import MemoryBackend
from weave_runtime.testing.waiting import eventually

NEW, GONE = (PeerName(bytes([0, 0, 0, 0, 0, n])) for n in (2, 3))


async def started(server: FakeApiServer, *names: str) -> tuple[Membership, Views]:
    for number, name in enumerate(names, 1):
        await server.put(f"{NODES}/{name}", node(name, f"10.0.0.{number}"))
    cluster = Membership(server.client(), "a", 6783, await Store.open(MemoryBackend(), Format()))
    await cluster.start()
    views = Views()
    views.complete()
    return cluster, views


async def test_node_that_the_watch_has_not_reported_yet_is_not_deleted(
    server: FakeApiServer,
) -> None:
    cluster, views = await started(server, "a")
    await server.put(f"{NODES}/new", node("new", "10.0.0.9"))

    assert await cluster.deleted(["new", "gone"], views) == ["gone"]


async def test_peer_on_such_a_node_has_not_departed(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(membership, "_JUDGE_PERIOD_S", 0.0)
    monkeypatch.setattr(membership, "DEPARTED_FOR_S", 0.0)
    cluster, views = await started(server, "a")
    await server.put(f"{NODES}/new", node("new", "10.0.0.9"))
    views.peer_changed(PeerView(NEW, "new", False, False, 1, "uid-new"))
    views.peer_changed(PeerView(GONE, "gone", False, False, 1, "uid-gone"))
    declared: list[frozenset[PeerName]] = []

    judging = asyncio.create_task(cluster.judge(views, lambda: 0.0, declared.append))
    await eventually(lambda: bool(declared))
    judging.cancel()

    assert declared[0] == {GONE}


async def test_only_a_deletion_that_the_watch_has_seen_needs_no_request(
    server: FakeApiServer,
) -> None:
    cluster, views = await started(server, "a", "seen")
    following = asyncio.create_task(cluster.follow())
    await server.delete(f"{NODES}/seen")
    await eventually(lambda: "seen" not in cluster.uids())
    following.cancel()
    server.is_away = True

    assert await cluster.deleted(["seen", "unseen"], views) == ["seen"]
