"""Peers as whole services form a mesh: over real TCP, asked through gRPC."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace

import grpc
import pytest

from services.gossip.tests.shell.calls import Nodes, code_of, start_all
from services.gossip.tests.shell.cluster import PATIENCE_S
from weave.gossip.v1 import gossip_pb2


async def test_three_peers_form_a_mesh(nodes: Nodes) -> None:
    members = nodes(3)

    names = await start_all(members)

    for node in members:
        status = await node.until(
            lambda status: all(
                len(peer.links) == 2 and all(link.established for link in peer.links)
                for peer in status.peers
            )
        )
        assert {peer.name for peer in status.peers} == set(names)
        assert {peer.nickname for peer in status.peers} == {"node0", "node1", "node2"}
        assert all(peer.underlay_addresses == ["127.0.0.1"] for peer in status.peers)
        assert status.encrypted is False
        brief = await node.gossip.GetStatus(gossip_pb2.GetStatusRequest(brief=True))
        assert [len(peer.links) for peer in brief.peers] == [0, 0, 0]
        own = await node.gossip.GetStatus(gossip_pb2.GetStatusRequest(without_peers=True))
        assert (own.name, own.peers, own.connections, own.targets) == (status.name, [], [], [])


async def test_watch_shows_all_peers(nodes: Nodes) -> None:
    members = nodes(2)
    await members[0].start()
    name = await members[0].name()
    stream = members[0].gossip.WatchPeers(gossip_pb2.WatchPeersRequest(), timeout=PATIENCE_S)
    events = aiter(stream)
    first = [await anext(events) for _ in range(3)]

    await members[1].start(members[0].address)
    other = await members[1].name()
    async with asyncio.timeout(PATIENCE_S):
        async for event in events:
            if event.peer.name == other and event.peer.reachable:
                break
    stream.cancel()

    assert [each.WhichOneof("event") for each in first] == ["snapshot_start", "peer", "synced"]
    assert (first[1].peer.name, first[1].peer.self) == (name, True)


async def test_restarted_peer_keeps_its_name_with_a_new_incarnation(nodes: Nodes) -> None:
    members = nodes(2)
    names = await start_all(members)
    await members[0].publish("ring", "4", b"mine")
    before = await members[0].status()

    await members[0].stop()
    await members[0].start(members[1].address)
    after = await members[0].until_connected(2)

    assert (after.name, after.incarnation) == (names[0], before.incarnation + 1)
    async with members[1].watching("ring") as watch:
        await watch.until(lambda documents: documents == {(names[0], "4"): b"mine"})
    again = await members[0].publish("ring", "4", b"mine")
    assert again.version >= 1


@pytest.mark.slow
async def test_restarted_peer_knows_documents_of_others_at_once(nodes: Nodes) -> None:
    """Watchers must not take a restart for the removal of all other peers' documents."""
    members = nodes(2)
    names = await start_all(members)
    await members[1].publish("ring", "4", b"theirs")
    async with members[0].watching("ring") as watch:
        await watch.until(len)

    for node in members:
        await node.stop()
    await members[0].start(members[1].address)

    async with members[0].watching("ring") as watch:
        await watch.until(lambda documents: documents == {(names[1], "4"): b"theirs"})
    assert watch.snapshots == 1


async def test_peer_without_state_waits_for_documents_of_others(nodes: Nodes) -> None:
    members = nodes(2)
    await members[1].start()
    await members[1].publish("ring", "4", b"theirs")

    await members[0].start(members[1].address)

    async with members[0].watching("ring") as watch:
        await watch.until(lambda documents: True)
    assert list(watch.documents.values()) == [b"theirs"]


async def test_remove_peer_refuses_a_live_peer(nodes: Nodes) -> None:
    members = nodes(2)
    names = await start_all(members)
    await members[1].publish("ring", "4", b"left behind")
    remove = members[0].gossip.RemovePeer
    async with members[0].watching("ring") as watch:
        await watch.until(len)

        reachable = await code_of(remove(gossip_pb2.RemovePeerRequest(name=names[1])))
        oneself = await code_of(remove(gossip_pb2.RemovePeerRequest(name=names[0])))
        await members[1].stop()
        await members[0].until_connected(1)
        for _ in range(2):
            await remove(gossip_pb2.RemovePeerRequest(name=names[1]))

        await watch.until(lambda documents: documents == {})
    assert reachable[0] is oneself[0] is grpc.StatusCode.FAILED_PRECONDITION
    assert len((await members[0].status()).peers) == 1


async def test_start_fails_without_changes_when_the_state_is_unreadable(nodes: Nodes) -> None:
    [node] = nodes(1)
    node.config.state_dir.mkdir()
    path = node.config.state_dir / "state.db"
    path.write_bytes(b"something else entirely" * 100)

    with pytest.raises(Exception, match=str(path)):
        await node.start()

    assert path.read_bytes() == b"something else entirely" * 100


async def test_bind_names_the_port_when_it_is_in_use(nodes: Nodes) -> None:
    one, other = nodes(2)
    await one.start()
    other.config = replace(other.config, port=one.config.port)

    with pytest.raises(Exception, match=rf"127\.0\.0\.1:{one.config.port} is in use"):
        await other.start()


async def test_health_readiness_and_metrics_are_served(
    nodes: Nodes, free_port: Callable[[], int]
) -> None:
    members = nodes(2)
    port = free_port()
    await start_all(members)
    await members[0].stop()
    await members[0].start(members[1].address, http_addr=f"127.0.0.1:{port}", password="")
    await members[0].until_connected(2)

    async def get(path: str) -> str:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        answer = await reader.read()
        writer.close()
        await writer.wait_closed()
        return answer.decode()

    assert "200 OK" in await get("/healthz")
    assert "200 OK" in await get("/readyz")
    metrics = await get("/metrics")
    assert 'weave_gossip_connections{link_encryption="",state="established"} 1.0' in metrics
    assert "weave_connection_terminations_total 0.0" in metrics
    assert 'weave_gossip_peers{reachable="yes"} 2.0' in metrics


@pytest.mark.slow
async def test_peers_find_each_other_over_ipv6(nodes: Nodes) -> None:
    """The third peer knows only the second one. It gets the address of the first from the mesh."""
    members = nodes(3)
    ours = {"host": "::1", "underlay_address": (bytes(15) + b"\1",), "password": "secret"}
    known = f"[::1]:{members[1].config.port}"

    await members[1].start(**ours)
    await members[0].start(known, **ours)
    await members[2].start(known, **ours)

    status = await members[2].until(
        lambda status: (
            sum(
                each.state == gossip_pb2.CONNECTION_STATE_ESTABLISHED for each in status.connections
            )
            == 2
        )
    )
    assert {each.nickname for each in status.connections} == {"node0", "node1"}
    assert all(each.address.startswith("[::1]:") for each in status.connections)
