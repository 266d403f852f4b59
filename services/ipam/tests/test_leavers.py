"""A peer that has left disappears from the mesh."""

import asyncio

from weave.ipam.v1 import ipam_pb2
from weave_ipam.mesh.gossip_client import Peer
from weave_ipam.removal import leavers
from weave_ipam.testing.cluster import TIMEOUT_S, cluster, numbered, seeded, small
from weave_runtime.testing.waiting import eventually


async def test_peer_that_has_left_is_removed_when_it_has_stopped(monkeypatch):
    monkeypatch.setattr(leavers, "PERIOD_S", 0.05)
    async with cluster(2, init=seeded(1, 2), ipalloc_range=small("10.32.0.0/24")) as made:
        stays, leaves = made.nodes
        await asyncio.gather(stays.until_ready(), leaves.until_ready())
        known = made.mesh.reachable(stays.name)[0].peers

        await leaves.stub.Leave(ipam_pb2.LeaveRequest(), timeout=TIMEOUT_S)
        await leaves.stop()
        made.mesh.take_down(leaves.name)

        await eventually(lambda: leaves.name not in known.items)
        assert set((await stays.ring()).values()) == {str(stays.name)}


async def test_removal_waits_until_all_other_peers_could_read_the_last_document():
    left, other = numbered(1), numbered(2)
    peers = {name: Peer(name, "", False, False, 1, "") for name in (left, other)}
    removed = []

    async def remove(name):
        removed.append(name)

    watcher = leavers.Leavers(lambda name: name == left, lambda: peers, remove)

    await watcher.step()
    await watcher.step()
    peers[other] = Peer(other, "", False, True, 1, "")
    await watcher.step()
    assert removed == []
    await watcher.step()
    assert removed == [left]
