"""An upgrade of more than 100 nodes also changes the source of pods, from `api` to `auto`.

Three nodes are real. The others exist only at the API server, as nodes that are joining.
"""

import os

import pytest

from bench.pod_sources import add_joining_nodes
from tests.lab.kubernetes import Cluster, passes
from tests.lab.policies.pod_sources import add_pod, relabel, source_of, traffic
from tests.upgrade import releases
from tests.upgrade.mixed_lab import Scenario, mixed_lab
from tests.waiting import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.own_lab, pytest.mark.nightly, pytest.mark.timeout(1200)]


def test_no_packet_is_misjudged_in_an_upgrade_and_a_rollback(tmp_path):
    former = releases.built(releases.chosen())
    with mixed_lab(f"up-{os.getpid()}-large", Scenario("vxlan", "sqlite")) as mixed:
        n1, n2, n3 = mixed.nodes
        cluster = Cluster(mixed.lab)
        mixed.run(former, mixed.nodes, WEAVE_POD_SOURCE="api")
        add_joining_nodes(n1, 98)
        database = add_pod(cluster, "n2", "db", "db")
        web, far = add_pod(cluster, "n1", "web", "web"), add_pod(cluster, "n3", "far", "web")
        other, moved = (add_pod(cluster, "n3", name, "other") for name in ("other", "moved"))
        wait_until(lambda: passes(web, database) and passes(far, database))

        def check_that_labels_arrive():
            relabel(cluster, moved, "web")
            wait_until(lambda: passes(moved, database))
            relabel(cluster, moved, "other")
            wait_until(lambda: not passes(moved, database))

        with traffic(database, [web, far], other, tmp_path):
            for node in (n2, n1, n3):
                mixed.run(releases.WORKING_TREE, [node], WEAVE_POD_SOURCE="auto")
                check_that_labels_arrive()
                assert source_of(n2).startswith("mesh")
            wait_until(lambda: source_of(n2) == "mesh (the cluster has 101 nodes)")

            # The Node of n3 keeps the annotation that names it as a publisher.
            for node in (n3, n2, n1):
                mixed.run(former, [node], WEAVE_POD_SOURCE="api")
                check_that_labels_arrive()
