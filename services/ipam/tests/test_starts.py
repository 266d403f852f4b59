"""Starts of real services that must wait, that fail, or that guess a part of their options."""

from __future__ import annotations

import asyncio
import logging

import pytest

from weave_gossip.testing.mesh import Mesh
from weave_ipam.config import GuessedConsensus
from weave_ipam.testing import cluster as testing
from weave_ipam.testing.cluster import TIMEOUT_S, MakeCluster, code_of, seeded, small
from weave_model.peer import PeerName


async def test_both_peers_report_different_ranges(cluster: MakeCluster) -> None:
    async with cluster(1, ipalloc_range=small("10.32.0.0/16")) as made:
        stranger = made.add(2, ipalloc_range=small("10.40.0.0/16"), ipalloc_init=seeded(2))
        await stranger.start_gossip()
        await stranger.start_router()
        await stranger.start()
        await made.nodes[0].address("a")
        await stranger.address("a")

        for node, ours, theirs in (
            (made.nodes[0], "10.32.0.0/16", "10.40.0.0/16"),
            (stranger, "10.40.0.0/16", "10.32.0.0/16"),
        ):
            status = await node.status_when(lambda status: bool(status.families[0].conflicts))
            text = " ".join(status.families[0].conflicts)
            assert ours in text
            assert theirs in text


async def test_status_before_gossip_is_there_says_what_is_missing(cluster: MakeCluster) -> None:
    async with cluster(0) as made:
        node = made.add(1)
        await node.start()

        await node.status_when(lambda status: "gossip" in status.reason)
        refusal = await node.refusal("a")

    assert code_of(refusal) == "UNAVAILABLE"
    assert "gossip" in (refusal.details() or "")


async def test_gossip_with_another_peer_name_ends_the_process(cluster: MakeCluster) -> None:
    async with cluster(1) as made:
        node = made.nodes[0]
        await node.address("a")
        await node.stop_gossip()
        node.gossip.peer = Mesh().add(PeerName(b"\x02\0\0\0\0\x99"))
        await node.start_gossip()

        async with asyncio.timeout(TIMEOUT_S):
            await node.ended()
        assert not await node.stop()


async def test_a_damaged_entry_ends_the_process_and_stays(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with testing.cluster(1) as made:
        node = made.nodes[0]
        await node.address("a")
        await node.stop()
        database = node.config.state_dir / "state.db"
        database.write_bytes(b"not a database" * 100)

        await node.start()
        async with asyncio.timeout(TIMEOUT_S):
            await node.ended()

        assert not await node.stop()
        assert str(database) in caplog.text
        assert database.read_bytes().startswith(b"not a database")


async def test_without_a_mode_the_quorum_is_guessed_from_the_targets(
    cluster: MakeCluster,
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO)
    async with cluster(0) as made:
        nodes = [made.add(number, ipalloc_init=GuessedConsensus()) for number in (1, 2)]
        for node in nodes:
            node.gossip.peer.targets = ["other:6783"]
            await node.start_gossip()
            await node.start_router()
            await node.start()
        addresses = [await node.address("a") for node in nodes]

    assert len(set(addresses)) == 2
    assert "Assuming quorum size of 2" in caplog.text
