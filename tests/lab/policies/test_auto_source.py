"""The default source of pods changes with the size of a cluster, while packets flow.

Three nodes are real. The others exist only at the API server, as nodes that are joining.
"""

from __future__ import annotations

import pytest

from bench.pod_sources import add_joining_nodes, remove_joining_nodes
from tests.lab.kubernetes import cluster_with_npc, passes
from tests.lab.policies.pod_sources import add_pod, relabel, source_of, traffic
from tests.waiting import wait_until

pytestmark = pytest.mark.lab


@pytest.mark.parametrize("ranges", ["10.32.0.0/12", "fd00:77::/64"])
def test_no_packet_is_misjudged_while_the_source_changes(ranges, tmp_path):
    variables = {"WEAVE_POD_SOURCE": "auto", "IPALLOC_RANGE": ranges}
    with cluster_with_npc("t-auto-source", 3, variables) as cluster:
        n1, n2, n3 = cluster.lab.nodes()
        database = add_pod(cluster, "n2", "db", "db")
        web, far = add_pod(cluster, "n1", "web", "web"), add_pod(cluster, "n3", "far", "web")
        other, moved = (add_pod(cluster, "n3", name, "other") for name in ("other", "moved"))
        wait_until(lambda: passes(web, database) and passes(far, database))
        small, large = "api (the cluster has at most 100 nodes)", "mesh (the cluster has 101 nodes"
        assert source_of(n2) == small

        with traffic(database, [web, far], other, tmp_path):
            add_joining_nodes(n1, 98)
            wait_until(lambda: source_of(n2) == f"{large})")
            relabel(cluster, moved, "web")
            wait_until(lambda: passes(moved, database))

            n2.kill("npc")
            n2.start("npc")
            wait_until(lambda: source_of(n2) == f"{large})")

            # As a node whose policies are turned off.
            n3.kill("npc")
            unnamed = {"metadata": {"annotations": {"weave-net.io/pod-publisher": ""}}}
            cluster.request("PATCH", "/api/v1/nodes/n3", unnamed)
            relabel(cluster, moved, "other")
            wait_until(lambda: not passes(moved, database))
            assert source_of(n2) == f"{large}; the API server for n3)"
            n3.start("npc")
            wait_until(lambda: source_of(n2) == f"{large})")

            remove_joining_nodes(n1, 22)
            wait_until(lambda: source_of(n2) == small)
            relabel(cluster, moved, "web")
            wait_until(lambda: passes(moved, database))

        assert "pod source is mesh: the cluster has 101 nodes" in n2.log("npc")
