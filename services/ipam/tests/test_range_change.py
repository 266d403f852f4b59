"""A restart with another range."""

from __future__ import annotations

from dataclasses import replace

import pytest

from weave_ipam.testing.cluster import cluster, small


async def restart(node, text):
    node.config = replace(node.config, ipalloc_range=small(text))
    await node.restart()
    await node.lookup("a")


@pytest.mark.parametrize(
    ("old", "new"), [("10.32.0.0/24", "10.32.0.0/28"), ("fd00::/64", "fd01::/64")]
)
async def test_other_range_is_refused_until_the_pods_are_gone(old, new):
    async with cluster(1, ipalloc_range=small(old)) as made:
        (node,) = made.nodes
        held = await node.address("a")

        await restart(node, new)
        assert f"{old} is in use and cannot change to {new}" in (await node.status()).reason
        assert await node.release("a") == [held]

        await restart(node, new)
        assert (await node.status()).families[0].universe == new


@pytest.mark.slow
async def test_finished_widening_is_not_taken_back():
    async with cluster(1, ipalloc_range=small("10.32.0.16/28")) as made:
        (node,) = made.nodes
        await node.address("a")
        await restart(node, "10.32.0.0/24")
        ring = await node.ring_when(lambda found: "10.32.0.0/24" in found)

        await restart(node, "10.32.0.16/28")

        assert "cannot change" in (await node.status()).reason
        assert await node.ring() == ring
