"""Whole services that find each other by the Nodes of a cluster, over a stand-in API server."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from services.gossip.tests.shell.cluster import PATIENCE_S, Node, errors
from weave.gossip.v1 import gossip_pb2
from weave_gossip.kubernetes import membership
from weave_gossip.network.link import dialler
from weave_kubernetes.api import ApiClient
from weave_kubernetes.testing.api_server import FakeApiServer, node

NODES = "/api/v1/nodes"
# Several Nodes have it at a time, as with keepalived and kube-vip. Weave Net took it for its own.
VIRTUAL = "127.0.0.99"
ADDRESSES = {"a": "127.0.0.2", "b": "127.0.0.3", "c": "::1", "d": "127.0.0.4"}

Agents = Callable[[str], list[Node]]


@pytest.fixture
async def api(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer(tmp_path).running() as running:
        monkeypatch.setattr(ApiClient, "in_cluster", lambda *_: running.client())
        # The time that a starting agent waits for the API server.
        monkeypatch.setattr(membership, "FIRST_LIST_S", 0.5)
        yield running


@pytest.fixture
def agents(nodes: Any, free_port: Callable[[], int]) -> Agents:
    """`agents("abc")`: one agent for each Node. All have the same port at different addresses."""
    port = free_port()

    def make(names: str) -> list[Node]:
        made: list[Node] = nodes(len(names))
        for name, agent in zip(names, made, strict=True):
            agent.config = replace(
                agent.config,
                host=ADDRESSES[name],
                port=port,
                nickname="",
                underlay_address=(),
                kube_node=name,
            )
        return made

    return make


@pytest.fixture
def register(api: FakeApiServer) -> Callable[[str], Awaitable[object]]:
    """`await register("a")` registers a Node like a kubelet."""

    async def put(name: str) -> None:
        item = node(name, VIRTUAL, ADDRESSES[name])
        await api.put(f"{NODES}/{name}", item)

    return put


def targets_of(agent: Node, *names: str) -> list[str]:
    shown = {"c": f"[{ADDRESSES['c']}]"}
    return [f"{shown.get(name, ADDRESSES[name])}:{agent.config.port}" for name in names]


async def test_nodes_of_both_families_find_each_other_behind_a_shared_address(
    agents: Agents, register: Any
) -> None:
    members = agents("abc")
    for name in "abc":
        await register(name)

    for agent in members:
        await agent.start()

    for name, agent in zip("abc", members, strict=True):
        status = await agent.until_connected(3)
        assert status.targets == targets_of(agent, *(each for each in "abc" if each != name))
        assert {peer.nickname for peer in status.peers} == set("abc")
        # No peer takes the shared address for its own, or for that of one other peer.
        assert "cannot connect to ourself" not in errors(status)
        own = next(peer for peer in status.peers if peer.nickname == name)
        assert len(own.underlay_addresses) == 1


@pytest.mark.slow
async def test_agents_survive_outages_of_the_api_server(
    agents: Agents, register: Any, api: FakeApiServer
) -> None:
    one, other, late = agents("abd")
    for name in "ab":
        await register(name)
    for agent in (one, other):
        await agent.start()
    await one.until_connected(2)

    # An agent that restarts now uses its last known Nodes.
    api.is_away = True
    api.cut()
    await one.stop()
    await one.start()
    await one.until_connected(2)
    assert (await one.status()).targets == targets_of(one, "b")

    # The agents learn of a Node that was added while the server was unreachable. They also learn of
    # later Nodes, although the server has no older events any more.
    await register("d")
    api.is_away = False
    for agent in (one, other):
        await agent.until(lambda status: targets_of(one, "d")[0] in status.targets)
    await api.forget_history()
    await late.start()
    for agent in (one, other, late):
        await agent.until_connected(3)

    await api.delete(f"{NODES}/d")
    for agent in (one, other):
        await agent.until(lambda status: targets_of(one, "d")[0] not in status.targets)


# Nothing listens there, as at the InternalIP of a node behind NAT.
HIDDEN = {"a": "127.0.1.2", "b": "127.0.1.3", "c": "127.0.1.4"}
SECRET = "a secret that is long enough"


async def register_with_external(api, name, internal, external):
    item = node(name, internal)
    item["status"]["addresses"].append({"type": "ExternalIP", "address": external})
    await api.put(f"{NODES}/{name}", item)


async def watched_peer(agent, nickname):
    stream = agent.gossip.WatchPeers(gossip_pb2.WatchPeersRequest(), timeout=PATIENCE_S)
    while (peer := (await stream.read()).peer).nickname != nickname:
        pass
    stream.cancel()
    return peer


@pytest.mark.slow
@pytest.mark.parametrize("far", ["b", "c"], ids=["IPv4", "IPv6"])
async def test_link_and_tcp_path_reach_a_node_at_its_external_address(agents, api, far):
    one, other = agents("a" + far)
    await api.put(f"{NODES}/a", node("a", HIDDEN["a"]))
    await register_with_external(api, far, HIDDEN[far], ADDRESSES[far])
    for agent in (other, one):
        await agent.start(password=SECRET)

    status = await one.until_connected(2)
    await other.until_connected(2)
    peer = await watched_peer(one, far)
    request = gossip_pb2.FindTcpPathRequest(peer=peer.name, port=6785)

    assert [each.address for each in status.connections] == targets_of(one, far)
    assert not errors(status)
    assert (peer.external_addresses, peer.link_address) == ([ADDRESSES[far]], ADDRESSES[far])
    assert (await one.gossip.FindTcpPath(request, timeout=PATIENCE_S)).local_port

    api.is_away = True
    api.cut()
    await one.stop()
    await one.start()
    await one.until_connected(2)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "is_tried"),
    [
        ({"password": SECRET}, True),
        ({"password": SECRET, "password_optional": True}, False),
        ({}, False),
    ],
)
async def test_external_address_is_tried_and_named_only_with_a_secret(
    agents, api, options, is_tried
):
    [one] = agents("a")
    await api.put(f"{NODES}/a", node("a", ADDRESSES["a"]))
    await one.start(**options)

    await register_with_external(api, "b", HIDDEN["b"], ADDRESSES["b"])

    [error] = errors(await one.until(errors))
    assert (f"ExternalIP {targets_of(one, 'b')[0]}: " in error) == is_tried


@pytest.mark.slow
async def test_node_that_starts_during_a_dial_gets_its_link_at_the_internal_address(
    agents, api, monkeypatch
):
    one, other = agents("ab")
    external, reach = "127.0.2.3", dialler.reach
    await api.put(f"{NODES}/a", node("a", HIDDEN["a"]))
    await register_with_external(api, "b", ADDRESSES["b"], external)

    async def through_gateway(host, port):
        if host == external:
            await other.start(password=SECRET)
        return await reach(ADDRESSES["b"] if host == external else host, port)

    monkeypatch.setattr(dialler, "reach", through_gateway)
    monkeypatch.setattr(dialler, "_SECOND_TRY_S", PATIENCE_S)
    await one.start(password=SECRET)

    assert not errors(await one.until_connected(2))
    assert (await watched_peer(one, "b")).link_address == ADDRESSES["b"]
