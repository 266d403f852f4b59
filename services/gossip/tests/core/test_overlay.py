"""The choice of links: the limit, the degree, and a place for each new peer."""

from __future__ import annotations

import pytest

from tests.sim.cluster import Cluster
from weave_gossip.core.options import MeshOptions
from weave_gossip.core.peering.overlay import ANCHORS, FULL_MESH_PEERS, HIGH_DEGREE, LOW_DEGREE


def formed(peers: int, limit: int) -> Cluster:
    cluster = Cluster(peers, 1, options=MeshOptions(connection_limit=limit))
    cluster.start()
    cluster.run_to(cluster.is_converged, within_s=60)
    return cluster


@pytest.mark.parametrize("peers", [1, 2, 3, 9, FULL_MESH_PEERS, FULL_MESH_PEERS + 1, 45])
@pytest.mark.parametrize("limit", [2, 30])
def test_mesh_of_any_size_is_connected(peers: int, limit: int) -> None:
    cluster = formed(peers, limit)

    for node in cluster.nodes:
        assert node.mesh.queries.status().reachable_peers == peers
        assert node.mesh.queries.status().links <= limit


def test_small_mesh_is_full_without_a_limit() -> None:
    cluster = formed(12, 0)
    cluster.run(10)

    assert [node.mesh.queries.status().links for node in cluster.nodes] == [11] * 12


@pytest.mark.slow
def test_large_mesh_has_few_links_per_peer_without_a_limit() -> None:
    cluster = formed(45, 0)
    cluster.run(30)

    links = [node.mesh.queries.status().links for node in cluster.nodes]
    assert min(links) >= LOW_DEGREE
    assert max(links) <= HIGH_DEGREE


def test_peer_without_discovery_dials_only_targets() -> None:
    cluster = Cluster(5, 1, seeds=1, options=MeshOptions(discovery=False))
    cluster.start()
    cluster.run(30)

    assert [node.mesh.queries.status().links for node in cluster.nodes] == [4, 1, 1, 1, 1]
    assert all(node.mesh.queries.status().reachable_peers == 5 for node in cluster.nodes)


def test_late_peer_joins_a_full_mesh_and_isolates_no_other() -> None:
    cluster = formed(20, 3)
    joiners = [cluster.add() for _ in range(5)]

    for joiner in joiners:
        joiner.start()

    cluster.run_to(cluster.is_converged, within_s=60)
    assert all(joiner.mesh.queries.status().links >= 1 for joiner in joiners)


def test_member_with_many_names_cannot_take_all_links_of_a_peer() -> None:
    """Otherwise it could decide which documents the peer gets."""
    cluster = Cluster(10, 1, seeds=10)
    cluster.start()
    cluster.run_to(cluster.is_converged, within_s=30)
    victim, *others = cluster.nodes
    cluster._options = MeshOptions(connection_limit=6, discovery=False)
    for _ in range(30):
        name = cluster.add()
        name.disk.targets = (victim.address,)
        name.start()

    cluster.run(60)

    kept = [node for node in others if victim.mesh._links.to(node.name) is not None]
    assert len(kept) >= ANCHORS
