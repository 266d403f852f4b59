"""A watcher that has just started takes the first rings that it gets for all rings."""

from __future__ import annotations

import asyncio
import shutil
from dataclasses import replace

from weave.ipam.v1 import ipam_pb2
from weave_ipam.core.values.options import Agreed, Consensus
from weave_ipam.mesh.effect_runner import genesis_key
from weave_ipam.testing.cluster import TIMEOUT_S, IpamNode, cluster, small
from weave_model.prefix import Family

IPV4, IPV6 = small("10.32.0.0/16"), small("fd00::/64")


async def first_families(node: IpamNode) -> set[Family]:
    """Returns the families of the first state with a ring that a watcher gets."""
    request, families = ipam_pb2.WatchRingRequest(), set[Family]()
    stream = node.stub.WatchRing(request, timeout=TIMEOUT_S, wait_for_ready=True)
    async for message in stream:
        if message.WhichOneof("event") == "ring":
            families.add(Family(message.ring.family))
        if message.WhichOneof("event") == "synced" and families:
            break
    stream.cancel()
    return families


async def test_watcher_gets_both_rings_at_once_after_a_loss_of_state() -> None:
    async with cluster(1, init=Agreed(), ipalloc_range=IPV4 + IPV6) as made:
        node = made.nodes[0]
        await node.address("a")
        await node.stop()
        shutil.rmtree(node.config.state_dir)
        # Without its record, the ring of IPv6 comes some seconds after the other one.
        for family in Family:
            node.gossip.peer.withdraw("ring", str(int(family)))
        made.coordinated.table.remove(genesis_key(Family.IPV6))

        await node.start()
        families, _ = await asyncio.gather(first_families(node), node.until_ready())

    assert families == {Family.IPV4, Family.IPV6}


async def test_stored_ring_does_not_wait_for_an_added_family() -> None:
    async with cluster(1, ipalloc_range=IPV4) as made:
        node = made.nodes[0]
        await node.address("a")
        node.config = replace(node.config, ipalloc_range=IPV4 + IPV6, ipalloc_init=Consensus(3))

        await node.restart()

        assert await first_families(node) == {Family.IPV4}
