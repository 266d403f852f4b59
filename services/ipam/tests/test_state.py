"""What a restart and the loss of all state leave of an ipam, with each kind of store."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable
from dataclasses import replace

import grpc
import pytest

from weave.ipam.v1 import ipam_pb2
from weave_gossip.testing.mesh import Mesh
from weave_ipam.testing.cluster import TIMEOUT_S, IpamNode, cluster, code_of, seeded
from weave_model.prefix import Prefix
from weave_runtime.testing import RedisServer
from weave_runtime.testing.waiting import first_result


class Stores:
    """The place where nodes keep their state, and how it can be lost."""

    def __init__(self, url: str, lose: Callable[[IpamNode], None]) -> None:
        self.url = url
        self._lose = lose

    def lose(self, node: IpamNode) -> None:
        """Deletes all state of a stopped node."""
        shutil.rmtree(node.config.state_dir)
        self._lose(node)


@pytest.fixture(params=["sqlite", "redis"])
def stores(request: pytest.FixtureRequest) -> Stores:
    if request.param == "sqlite":
        return Stores("", lambda _: None)
    server: RedisServer = request.getfixturevalue("redis_server")
    return Stores(
        server.url, lambda node: print(server.ask("del", f"weave:ipam:{node.name}:state"))
    )


async def test_allocate_is_idempotent_until_release(stores: Stores) -> None:
    async with cluster(1, store_url=stores.url) as made:
        node = made.nodes[0]
        first = await node.allocate("a")
        again = await node.allocate("a")

        assert (first.existed, again.existed) == (False, True)
        assert (again.addresses, again.generation) == (first.addresses, first.generation)
        assert await node.lookup("a") == await node.release("a")
        assert await node.lookup("a") == []
        assert await node.release("a") == []
        assert (await node.allocate("a")).generation > first.generation


async def test_a_restart_keeps_allocations_ring_and_generations(stores: Stores) -> None:
    async with cluster(2, store_url=stores.url) as made:
        node = made.nodes[0]
        before = await node.allocate("a")
        ring = await node.ring()

        await node.restart()

        assert (await node.allocate("a")).addresses == before.addresses
        assert await node.ring() == ring
        assert (await node.allocate("b")).generation > before.generation


@pytest.mark.slow
async def test_restarted_node_knows_its_allocations_without_gossip(stores: Stores) -> None:
    """It allocates no new addresses: it may have been removed, and only Coordination knows that."""
    async with cluster(2, store_url=stores.url) as made:
        node = made.nodes[0]
        held = await node.address("a")
        await node.stop()
        await node.stop_gossip()

        await node.start()

        assert await node.lookup("a") == [held]
        assert "gossip has not answered" in ((await node.refusal("b")).details() or "")
        await node.start_gossip()
        assert await node.address("b") != held


async def agreed_ring(nodes: list[IpamNode]) -> dict[str, str]:
    """Returns the ring when all peers know the last grant."""

    async def agreed() -> dict[str, str] | None:
        rings = [await node.ring() for node in nodes]
        return rings[0] if all(ring == rings[0] for ring in rings) else None

    return await first_result(agreed)


async def test_ring_is_known_after_a_restart_without_the_mesh(stores: Stores) -> None:
    async with cluster(3, store_url=stores.url) as made:
        node = made.nodes[0]
        await asyncio.gather(*(each.address("a") for each in made.nodes))
        ring = await agreed_ring(made.nodes)
        await node.stop()
        await node.stop_gossip()

        # The new gossip knows no other peer yet, and does not claim that it does.
        node.gossip.peer = Mesh().add(node.name)
        await node.start_gossip()
        await node.start()

        assert await node.ring() == ring


@pytest.mark.slow
async def test_lost_state_is_rebuilt_from_the_router_first(stores: Stores) -> None:
    async with cluster(1, store_url=stores.url) as made:
        node = made.nodes[0]
        pods = {f"pod-{n}": await node.address(f"pod-{n}") for n in range(20)}
        node.attach(pods)
        await node.stop()
        stores.lose(node)
        await node.stop_router()

        await node.start()
        await node.status_when(lambda status: "router" in status.reason)
        assert "router" in ((await node.refusal("too-early")).details() or "")

        await node.start_router()
        fresh = await asyncio.gather(*(node.address(f"new-{n}") for n in range(1000)))

    assert len(set(fresh)) == 1000
    assert not set(fresh) & set(pods.values())


@pytest.mark.slow
async def test_addresses_from_the_router_are_allocated_after_state_loss(stores: Stores) -> None:
    async with cluster(1, store_url=stores.url) as made:
        node = made.nodes[0]
        address = await node.address("a")
        node.attach({"a": address})
        await node.stop()
        stores.lose(node)
        await node.start()

        assert await node.address("a") == address


async def test_temporary_wrong_range_loses_nothing(stores: Stores) -> None:
    async with cluster(2, init=seeded(1, 2), store_url=stores.url) as made:
        node = made.nodes[0]
        held = await node.address("a")
        ring = await node.ring()
        right = node.config
        await node.stop()

        node.config = replace(right, ipalloc_range=(Prefix.parse("10.48.0.0/12"),))
        await node.start()
        assert await node.lookup("a") == [held]
        assert "cannot change to 10.48.0.0/12" in (await node.status()).reason
        assert await node.ring() == ring
        await node.stop()

        node.config = right
        await node.start()
        assert await node.address("a") == held
        assert await node.address("b") != held
        assert await node.ring() == ring


async def test_new_peer_name_keeps_addresses_of_pods_and_names_their_owner() -> None:
    """The gossip has lost its state. The node is a new peer with the old pods."""
    async with cluster(2, init=seeded(1, 2), ipalloc_range=(Prefix.parse("10.32.0.0/24"),)) as made:
        node, other = made.nodes
        held = await node.address("a")
        await node.stop()
        await node.stop_gossip()
        made.mesh.take_down(node.name)

        renamed = made.add(9, ipalloc_init=seeded(1, 2), state_dir=node.config.state_dir)
        renamed.config = replace(renamed.config, ipalloc_range=node.config.ipalloc_range)
        await renamed.start_gossip()
        await renamed.start_router()
        await renamed.start()

        assert await renamed.lookup("a") == [held]
        fresh = await renamed.address("b")
        assert fresh not in (held, await other.address("b"))
        status = await renamed.status_when(lambda s: s.families[0].conflicting == 1)
        assert held in status.families[0].conflicts[0]
        assert str(node.name) in status.families[0].conflicts[0]


@pytest.mark.slow
async def test_returned_peer_allocates_only_addresses_that_it_owns() -> None:
    async with cluster(3, init=seeded(1, 2, 3)) as made:
        claimant, _, victim = made.nodes
        held = await victim.address("a")
        await victim.stop()
        await victim.stop_gossip()
        made.mesh.take_down(victim.name)
        await claimant.status_when(
            lambda s: not all(share.reachable for share in s.families[0].shares)
        )
        taken = await claimant.stub.Reclaim(
            ipam_pb2.ReclaimRequest(peer="node-3"), timeout=TIMEOUT_S
        )

        made.mesh.bring_up(victim.name)
        await victim.start_gossip()
        await victim.start()

        assert int(taken.addresses) > 0
        assert await victim.address("a") == held
        fresh = await victim.address("b")
        ring = await victim.ring_when(lambda ring: str(victim.name) in ring.values())
        assert owner_in(ring, fresh) == str(victim.name)
        await claimant.ring_when(lambda other: owner_in(other, fresh) == str(victim.name))


@pytest.mark.slow
async def test_peer_behind_a_partition_learns_of_its_removal_from_coordination() -> None:
    async with cluster(2, init=seeded(1, 2)) as made:
        claimant, victim = made.nodes
        await asyncio.gather(claimant.until_ready(), victim.until_ready())
        made.mesh.cut(claimant.name, victim.name)
        await claimant.status_when(
            lambda s: not all(share.reachable for share in s.families[0].shares)
        )

        request = ipam_pb2.ReclaimRequest(peer="node-2")
        removal = asyncio.ensure_future(claimant.stub.Reclaim(request, timeout=TIMEOUT_S))

        await victim.ring_when(lambda ring: str(victim.name) not in ring.values())
        with pytest.raises(grpc.aio.AioRpcError):
            await victim.allocate("late", timeout_s=1.0)
        # The node may own other blocks by now.
        assert not removal.done()

        made.mesh.heal()
        assert (await removal).addresses == str(1 << 19)


async def test_removal_is_refused_while_coordination_is_unreachable() -> None:
    async with cluster(2, init=seeded(1, 2)) as made:
        node, dead = made.nodes
        await asyncio.gather(node.until_ready(), dead.until_ready())
        await dead.stop()
        await dead.stop_gossip()
        made.mesh.take_down(dead.name)
        await node.status_when(lambda s: not all(share.reachable for share in s.families[0].shares))
        node.gossip.coordination.is_away = True

        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await node.stub.Reclaim(ipam_pb2.ReclaimRequest(peer="node-2"), timeout=TIMEOUT_S)

    assert code_of(caught.value) == "UNAVAILABLE"
    assert "Coordination" in (caught.value.details() or "")


def owner_in(ring: dict[str, str], address: str) -> str:
    host = Prefix.parse(address)
    return next((o for block, o in ring.items() if Prefix.parse(block).contains(host)), "")
