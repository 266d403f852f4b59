"""Nodes of a real cluster that die or leave, and addresses that another node owns."""

from __future__ import annotations

import asyncio

import grpc
import pytest

from weave.ipam.v1 import ipam_pb2
from weave_ipam.testing.cluster import TIMEOUT_S, IpamNode, MakeCluster, code_of, seeded, small
from weave_model.prefix import Prefix


async def test_a_claim_takes_an_address_from_its_owner(cluster: MakeCluster) -> None:
    async with cluster(2, init=seeded(1, 2), ipalloc_range=small("10.32.0.0/24")) as made:
        one, other = made.nodes
        await asyncio.gather(one.until_ready(), other.until_ready())
        ring = await one.ring()
        block = next(p for p, owner in ring.items() if owner == str(other.name))
        wanted = str(Prefix.host(Prefix.parse(block).family, Prefix.parse(block).address + 5))

        await one.claim("a", wanted)

        assert await one.lookup("a") == [wanted.partition("/")[0]]


async def test_refused_claim_names_the_holder(cluster: MakeCluster) -> None:
    async with cluster(1) as made:
        node = made.nodes[0]
        held = await node.address("holder")

        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await node.claim("a", held)

    assert code_of(caught.value) == "FAILED_PRECONDITION"
    assert "holder" in (caught.value.details() or "")


@pytest.mark.slow
async def test_a_dead_peer_is_reclaimed_once(cluster: MakeCluster) -> None:
    async with cluster(3, init=seeded(1, 2, 3), ipalloc_range=small("10.32.0.0/24")) as made:
        one, other, dead = made.nodes
        await asyncio.gather(*(node.until_ready() for node in made.nodes))
        await dead.stop()
        await dead.stop_gossip()
        made.mesh.take_down(dead.name)
        for node in (one, other):
            await node.status_when(lambda status: not all_reachable(status))

        answers = await asyncio.gather(
            reclaim(one, "node-3"), reclaim(other, "node-3"), return_exceptions=True
        )

        taken = [a for a in answers if isinstance(a, ipam_pb2.ReclaimResponse)]
        assert sum(int(a.addresses) > 0 for a in taken) == 1
        await one.ring_when(lambda ring: str(dead.name) not in ring.values())


async def test_a_reachable_peer_is_not_reclaimed(cluster: MakeCluster) -> None:
    async with cluster(2) as made:
        await asyncio.gather(*(node.until_ready() for node in made.nodes))

        for peer, code in (("node-2", "FAILED_PRECONDITION"), ("unknown", "NOT_FOUND")):
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await reclaim(made.nodes[0], peer)
            assert code_of(caught.value) == code


async def test_leaving_hands_everything_over(cluster: MakeCluster) -> None:
    async with cluster(2, init=seeded(1, 2), ipalloc_range=small("10.32.0.0/24")) as made:
        stays, leaves = made.nodes
        await asyncio.gather(stays.until_ready(), leaves.until_ready())

        answer = await leaves.stub.Leave(ipam_pb2.LeaveRequest(), timeout=TIMEOUT_S)

        assert int(answer.addresses) > 0
        await stays.ring_when(lambda ring: set(ring.values()) == {str(stays.name)})


async def test_the_last_peer_leaves_at_once(cluster: MakeCluster) -> None:
    async with cluster(1) as made:
        node = made.nodes[0]
        await node.address("a")

        answer = await node.stub.Leave(ipam_pb2.LeaveRequest(), timeout=TIMEOUT_S)

        assert answer.addresses == "0"


async def test_leaving_is_refused_while_no_peer_can_take_the_addresses(
    cluster: MakeCluster,
) -> None:
    async with cluster(2) as made:
        leaves, other = made.nodes
        await asyncio.gather(leaves.until_ready(), other.until_ready())
        made.mesh.cut(leaves.name, other.name)
        await leaves.status_when(
            lambda status: any(
                not share.reachable for family in status.families for share in family.shares
            )
        )

        with pytest.raises(grpc.aio.AioRpcError, match="no reachable peer can take") as caught:
            await leaves.stub.Leave(ipam_pb2.LeaveRequest(), timeout=TIMEOUT_S)

        assert code_of(caught.value) == "UNAVAILABLE"
        # The second check changes nothing.
        assert await leaves.address("a")


def all_reachable(status: ipam_pb2.GetStatusResponse) -> bool:
    return all(share.reachable for share in status.families[0].shares)


async def reclaim(node: IpamNode, peer: str) -> ipam_pb2.ReclaimResponse:
    return await node.stub.Reclaim(ipam_pb2.ReclaimRequest(peer=peer), timeout=TIMEOUT_S)
