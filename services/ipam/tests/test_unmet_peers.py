"""Peers that only Coordination knows."""

from __future__ import annotations

from collections.abc import Collection
from typing import cast

from weave_ipam.mesh.gossip_client import GossipClient, Peer
from weave_ipam.removal.unmet_peers import DELETED_FOR_S, UnmetPeers
from weave_model.errors import NotReady
from weave_model.peer import PeerName

ME, KNOWN, UNMET, OTHER = (PeerName(bytes([2, 0, 0, 0, 0, n])) for n in (1, 2, 3, 4))
REGISTERED = {ME: "a", KNOWN: "b", UNMET: "c", OTHER: "d"}


class Cluster:
    """A gossip that knows the nodes of the cluster, the list of peers, and the clock."""

    def __init__(self) -> None:
        self.now = 100.0
        self.nodes = {"a", "b", "c", "d"}
        self.peers = {
            ME: Peer(ME, "a", True, True, 1, "u"),
            KNOWN: Peer(KNOWN, "b", False, False, 1, "u"),
        }
        self.is_away = False

    async def deleted_nodes(self, names: Collection[str]) -> Collection[str]:
        if self.is_away:
            raise NotReady("gossip is down")
        return [name for name in names if name not in self.nodes]

    def unmet(self) -> UnmetPeers:
        gossip = cast("GossipClient", self)
        return UnmetPeers(gossip, lambda: REGISTERED, lambda: self.peers, lambda: self.now)


async def test_unmet_peer_has_departed_when_its_node_was_deleted_some_time_ago() -> None:
    cluster = Cluster()
    unmet = cluster.unmet()
    cluster.nodes -= {"b", "c"}

    assert await unmet.departed() == []
    cluster.now += DELETED_FOR_S
    assert await unmet.departed() == [UNMET]


async def test_unmet_peer_stays_when_its_node_is_registered_again() -> None:
    cluster = Cluster()
    unmet = cluster.unmet()
    cluster.nodes.remove("c")
    await unmet.departed()
    cluster.nodes.add("c")
    cluster.now += DELETED_FOR_S

    assert await unmet.departed() == []


async def test_no_unmet_peer_has_departed_while_gossip_is_down_or_knows_no_peer() -> None:
    cluster = Cluster()
    unmet = cluster.unmet()
    cluster.nodes.clear()
    await unmet.departed()
    cluster.now += DELETED_FOR_S

    cluster.is_away = True
    assert await unmet.departed() == []
    cluster.is_away, cluster.peers = False, {}
    assert await unmet.departed() == []


async def test_peer_without_a_nickname_has_not_departed() -> None:
    """No Node has an empty name, so gossip would call this one deleted."""
    cluster = Cluster()
    gossip = cast("GossipClient", cluster)
    unmet = UnmetPeers(gossip, lambda: {UNMET: ""}, lambda: cluster.peers, lambda: cluster.now)

    await unmet.departed()
    cluster.now += DELETED_FOR_S

    assert await unmet.departed() == []
