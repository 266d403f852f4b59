"""An old list of Nodes does not make a peer count as deleted."""

from __future__ import annotations

import asyncio

import pytest

from weave_gossip.core.status import PeerView
from weave_gossip.driver.views import Views
from weave_gossip.kubernetes import membership
from weave_gossip.kubernetes.membership import Membership
from weave_kubernetes.survey import NODES
from weave_kubernetes.testing.api_server import FakeApiServer, node
from weave_model.peer import PeerName
from weave_runtime.store import Format, Store
from weave_runtime.testing.store import MemoryBackend
from weave_runtime.testing.waiting import eventually


@pytest.fixture(autouse=True)
def _judge_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(membership, "_JUDGE_PERIOD_S", 0.0)
    monkeypatch.setattr(membership, "DEPARTED_FOR_S", 0.0)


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


async def departed(cluster: Membership, views: Views, **uids: str) -> set[str]:
    """Adds an unreachable peer on each of these Nodes. Returns the Nodes of the departed ones."""
    for number, (name, uid) in enumerate(uids.items(), 1):
        views.peer_changed(
            PeerView(PeerName(bytes(5) + bytes([number])), name, False, False, 1, uid)
        )
    declared: list[frozenset[PeerName]] = []
    judging = asyncio.create_task(cluster.judge(views, lambda: 0.0, declared.append))
    await eventually(lambda: bool(declared))
    judging.cancel()
    return {views.peers.items[peer].nickname for peer in declared[0]}


async def delete_before_outage(server: FakeApiServer, cluster: Membership, name: str) -> None:
    """The watch reports the deletion of this Node, and then nothing more."""
    following = asyncio.create_task(cluster.follow())
    await server.delete(f"{NODES}/{name}")
    await eventually(lambda: name not in cluster.uids())
    following.cancel()


async def test_peer_on_such_a_node_has_not_departed(server: FakeApiServer) -> None:
    cluster, views = await started(server, "a")
    await server.put(f"{NODES}/new", node("new", "10.0.0.9"))

    assert await departed(cluster, views, new="uid-new", gone="uid-gone") == {"gone"}


async def test_only_a_known_deletion_needs_no_request(server: FakeApiServer) -> None:
    cluster, views = await started(server, "a", "seen")
    await delete_before_outage(server, cluster, "seen")
    await departed(cluster, views, seen="uid-seen", asked="uid-asked")
    server.is_away = True

    found = await departed(cluster, views, seen="uid-seen", asked="uid-asked", other="uid-other")

    assert found == {"seen", "asked"}


async def test_new_node_with_the_name_of_a_deleted_one_is_not_deleted(
    server: FakeApiServer,
) -> None:
    cluster, views = await started(server, "a", "b")
    await delete_before_outage(server, cluster, "b")
    again = node("b", "10.0.0.9")
    again["metadata"]["uid"] = "uid-again"
    await server.put(f"{NODES}/b", again)

    assert await departed(cluster, views, b="uid-again") == set()
    assert await cluster.deleted(["b"], views) == []
