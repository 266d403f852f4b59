"""ipam after a boot of its machine, or of a copy of that machine."""

from __future__ import annotations

import shutil
from collections.abc import Callable

import pytest

from weave.ipam.v1 import ipam_pb2
from weave_ipam.codec import fence_book
from weave_ipam.codec.coordination import decode_returns
from weave_ipam.core.values.documents import Fence
from weave_ipam.start import node as assembly
from weave_ipam.testing.cluster import TIMEOUT_S, IpamNode, cluster, pod_key, seeded
from weave_model.ring import Epoch
from weave_runtime.rpc.messages import write_key
from weave_runtime.testing import RedisServer

Boot = Callable[[str], None]


@pytest.fixture
def boot(monkeypatch: pytest.MonkeyPatch) -> Boot:
    """Sets the boot id for the next start of ipam."""

    def set_id(boot_id: str) -> None:
        monkeypatch.setattr(assembly, "current_boot_id", lambda: boot_id)

    set_id("first")
    return set_id


async def allocate_for_macvlan(node: IpamNode, name: str) -> None:
    """The router does not know the interfaces of other plugins."""
    request = ipam_pb2.AllocateRequest(key=write_key(pod_key(name, "macvlan")))
    await node.stub.Allocate(request, timeout=TIMEOUT_S, wait_for_ready=True)


async def after_audit(node: IpamNode) -> list[str]:
    await node.until_ready()
    await node.stub.Check(ipam_pb2.CheckRequest(repair=True), timeout=TIMEOUT_S)
    return sorted(await node.allocations())


@pytest.mark.slow
async def test_container_that_starts_again_keeps_its_address_in_the_audit(boot: Boot) -> None:
    async with cluster(1, init=seeded(1)) as made:
        (node,) = made.nodes
        for name in ("again", "gone"):
            await allocate_for_macvlan(node, name)

        boot("second")
        await node.restart()
        await allocate_for_macvlan(node, "again")

        assert await after_audit(node) == ["again"]


@pytest.mark.slow
async def test_allocation_of_an_earlier_boot_counts_as_existing(boot: Boot) -> None:
    """So cni-shim removes the router's record of the old sandbox."""
    async with cluster(1, init=seeded(1)) as made:
        (node,) = made.nodes
        await node.allocate("pod")

        boot("second")
        await node.restart()

        assert (await node.allocate("pod")).existed


async def test_boot_of_a_copy_is_no_boot_of_the_original(
    boot: Boot, redis_server: RedisServer
) -> None:
    async with cluster(1, init=seeded(1), store_url=redis_server.url) as made:
        (node,) = made.nodes
        await allocate_for_macvlan(node, "running")
        await node.stop()
        redis_server.ask("hset", f"weave:ipam:{node.name}:state", "boot", "copy 5000")

        await node.start()

        assert await after_audit(node) == ["running"]


@pytest.mark.usefixtures("boot")
async def test_pod_keeps_an_address_that_a_copy_deleted_from_redis(
    redis_server: RedisServer,
) -> None:
    async with cluster(1, init=seeded(1), store_url=redis_server.url) as made:
        (node,) = made.nodes
        address = await node.address("pod")
        node.attach({"pod": address})
        await node.release("pod")

        await node.restart()
        await node.until_ready()

        assert await node.lookup("pod") == [address]


@pytest.mark.slow
async def test_dead_pod_gets_no_address_after_a_loss_of_state(boot: Boot) -> None:
    """The records of the router may come from a snapshot. Another node may own the address now."""
    async with cluster(1, init=seeded(1)) as made:
        (node,) = made.nodes
        node.attach({"dead": await node.address("dead")}, sandbox_exists=False)
        await node.stop()
        shutil.rmtree(node.config.state_dir)

        boot("second")
        await node.start()
        await node.until_ready()

        assert await node.allocations() == {}


@pytest.mark.parametrize("boot_id", ["first", "second"])
async def test_peer_that_came_back_keeps_its_blocks_at_later_starts(
    boot: Boot, boot_id: str
) -> None:
    """The watch reports its old fence first, and does not say that the peer is back."""
    async with cluster(2, init=seeded(1)) as made:
        first, second = made.nodes
        await first.until_ready()
        await second.stop()
        key = fence_book.key_of(second.name)
        revision, value = made.coordinated.get(key)
        fence = Fence(second.name, Epoch(1), first.name)
        made.coordinated.compare_and_swap(key, revision, fence_book.put(value, fence))
        await second.start()
        address = await second.address("pod")
        second.attach({"pod": address})

        boot(boot_id)
        await second.restart()
        await second.until_ready()

        _, returns = made.coordinated.get(fence_book.RETURNS)
        assert {each.peer: each.epoch for each in decode_returns(returns)}[second.name] == 1
        assert await second.address("pod") == address
