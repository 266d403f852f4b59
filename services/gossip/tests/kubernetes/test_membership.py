"""Peers from Nodes, over outages of the API server."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from weave_gossip.core.status import PeerView
from weave_gossip.driver.views import Views
from weave_gossip.kubernetes import membership
from weave_gossip.kubernetes.configmap import ConfigMapCoordination, decode_key, encode_key
from weave_gossip.kubernetes.membership import DEPARTED_FOR_S, Membership, Start
from weave_kubernetes.testing.api_server import FakeApiServer, node
from weave_model.errors import Invalid
from weave_model.peer import PeerName
from weave_runtime.store import Store, StoreError, open_store
from weave_runtime.testing.waiting import eventually

NODES = "/api/v1/nodes"
SELF, OTHER = (PeerName(bytes([0, 0, 0, 0, 0, n])) for n in (1, 2))


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    async with await open_store("", tmp_path / "state", owner="test") as opened:
        yield opened


def member(server: FakeApiServer, store: Store) -> Membership:
    return Membership(server.client(), "a", 6783, store)


async def test_membership_starts_with_the_other_nodes_as_targets(
    server: FakeApiServer, store: Store
) -> None:
    await server.put(f"{NODES}/a", node("a", "127.0.0.1"))
    await server.put(f"{NODES}/b", node("b", "10.0.0.2"))

    start = await member(server, store).start()

    assert start == Start("uid-a", ("10.0.0.2:6783",), (bytes([127, 0, 0, 1]),))


async def test_membership_starts_with_stored_nodes_without_the_api_server(
    server: FakeApiServer, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    await server.put(f"{NODES}/a", node("a", "127.0.0.1"))
    await server.put(f"{NODES}/b", node("b", "10.0.0.2"))
    before = await member(server, store).start()
    monkeypatch.setattr(membership, "FIRST_LIST_S", 0.05)
    server.is_away = True

    assert await member(server, store).start() == before


async def test_membership_follows_the_addresses_of_its_own_node(
    server: FakeApiServer, store: Store
) -> None:
    await server.put(f"{NODES}/a", node("a", "127.0.0.1"))
    cluster = member(server, store)
    await cluster.start()
    following = asyncio.create_task(cluster.follow())

    await server.put(f"{NODES}/a", node("a", "127.0.0.2"))

    await eventually(lambda: cluster.underlay_addresses() == (bytes([127, 0, 0, 2]),))
    following.cancel()


class RecordingMesh:
    """Takes the place of driver and mesh."""

    def __init__(self) -> None:
        self.targets: tuple[str, ...] = ()

    def call(self, command: Callable[[RecordingMesh, float], None]) -> None:
        command(self, 0.0)

    def connect(self, targets: tuple[str, ...], *, replace: bool, now: float) -> None:
        self.targets = targets


async def test_membership_follows_the_nodes_while_the_disk_is_full(
    server: FakeApiServer, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(batch: object) -> None:
        raise StoreError("database or disk is full")

    monkeypatch.setattr(store, "commit", refuse)
    await server.put(f"{NODES}/a", node("a", "127.0.0.1"))
    cluster = member(server, store)
    await cluster.start()
    mesh: Any = RecordingMesh()
    tasks = [asyncio.create_task(work) for work in (cluster.follow(), cluster.apply(mesh, Views()))]

    await server.put(f"{NODES}/b", node("b", "10.0.0.2"))

    await eventually(lambda: mesh.targets == ("10.0.0.2:6783",))
    for task in tasks:
        task.cancel()


async def test_membership_lists_once_and_dials_only_the_new_node(server, store):
    await server.put(f"{NODES}/b", node("b", "10.0.0.2"))
    cluster, mesh = member(server, store), RecordingMesh()
    await cluster.start()
    tasks = [asyncio.create_task(work) for work in (cluster.follow(), cluster.apply(mesh, Views()))]

    await server.put(f"{NODES}/c", node("c", "10.0.0.3"))

    await eventually(lambda: mesh.targets)
    for task in tasks:
        task.cancel()
    assert mesh.targets == ("10.0.0.3:6783",)
    assert ["watch=1" in each for each in server.requests] == [False, True]


async def test_membership_declares_a_peer_departed_after_a_while(
    server: FakeApiServer, store: Store
) -> None:
    await server.put(f"{NODES}/a", node("a", "127.0.0.1"))
    cluster = member(server, store)
    await cluster.start()
    views = Views()
    views.peer_changed(PeerView(SELF, "a", True, True, 1, "uid-a"))
    views.peer_changed(PeerView(OTHER, "b", False, False, 1, "uid-b"))
    views.complete()

    assert cluster._long_departed(views, 100.0) == frozenset()
    assert cluster._long_departed(views, 100.0 + DEPARTED_FOR_S) == {OTHER}


async def test_membership_names_deleted_nodes_only_when_it_knows_all_nodes(
    server: FakeApiServer, store: Store
) -> None:
    cluster = member(server, store)
    await cluster.start()
    views = Views()
    views.complete()
    before = await cluster.deleted(["b"], views)
    await server.put(f"{NODES}/a", node("a", "127.0.0.1"))
    await cluster.start()

    assert before == []
    assert await cluster.deleted(["b"], views) == ["b"]


async def test_membership_remembers_departed_peers_that_the_mesh_has_forgotten(
    server: FakeApiServer, store: Store
) -> None:
    cluster = member(server, store)
    views = Views()
    views.peer_changed(PeerView(OTHER, "b", False, False, 1, "uid-b"))

    cluster._remember(views, frozenset({OTHER}))
    views.peers.remove(OTHER)
    cluster._remember(views, frozenset())
    after = dict(cluster.departures)
    views.peer_changed(PeerView(OTHER, "b", False, True, 2, "uid-b"))
    cluster._remember(views, frozenset())

    assert after == {OTHER: "b"}
    assert cluster.departures == {}


async def test_membership_declares_no_peer_departed_when_the_node_list_is_empty(
    server: FakeApiServer, store: Store
) -> None:
    cluster = member(server, store)
    await cluster.start()
    views = Views()
    views.peer_changed(PeerView(OTHER, "b", False, False, 1, "uid-b"))
    views.complete()

    cluster._long_departed(views, 100.0)

    assert cluster._long_departed(views, 1000.0) == frozenset()


def test_watchers_see_a_departed_peer_until_it_comes_back() -> None:
    views = Views()
    views.peer_changed(PeerView(OTHER, "b", False, False, 1))

    views.declare_departed(frozenset({OTHER}))
    departed = views.peers.items[OTHER].departed
    views.peer_changed(PeerView(OTHER, "b", False, True, 1))

    assert departed
    assert not views.peers.items[OTHER].departed


@pytest.mark.parametrize("key", ["a", "ipam/reclaim/7a:9f:c0:d4:b8:39", "_2f", "ä\n"])
def test_encode_key_gives_valid_configmap_keys(key: str) -> None:
    encoded = encode_key(key)

    assert encoded.replace("_", "").replace("-", "").replace(".", "").isalnum()
    assert encoded.isascii()
    assert decode_key(encoded) == key


def test_encode_key_refuses_a_key_that_is_too_long() -> None:
    with pytest.raises(Invalid, match="too long for a ConfigMap"):
        encode_key("/" * 100)


async def test_configmap_of_another_program_is_named(server: FakeApiServer) -> None:
    data: dict[str, Any] = {"data": {"key": "no revision"}}
    await server.put("/api/v1/namespaces/ns/configmaps/weave-net", data)
    coordination = ConfigMapCoordination(server.client(), "ns", "weave-net", random.Random(1))

    with pytest.raises(Exception, match="ConfigMap ns/weave-net has unknown content"):
        await coordination.get("a")


# A sample of the stored format. Never change it.
STORED_NODES = {
    "kubernetes": b'[["a", "uid-a", "127.0.0.1"]]',
    "kubernetes-external": b'[["a", "uid-a", "203.0.113.1"]]',
}


async def test_external_addresses_are_stored_apart_from_what_earlier_releases_read(server, store):
    item = node("a", "127.0.0.1")
    item["status"]["addresses"].append({"type": "ExternalIP", "address": "203.0.113.1"})
    await server.put(f"{NODES}/a", item)

    await member(server, store).start()

    assert await store.load() == STORED_NODES


async def test_stored_external_addresses_are_read_without_the_api_server(
    server, store, monkeypatch
):
    await store.commit(STORED_NODES)
    monkeypatch.setattr(membership, "FIRST_LIST_S", 0.05)
    server.is_away = True
    cluster = member(server, store)

    await cluster.start()

    assert [each.external for each in cluster.all()] == [("203.0.113.1",)]
