"""Policies know a node by its Node object, also while that node runs a release that does not."""

from __future__ import annotations

import os

import pytest

from scripts.former_releases import resolve
from tests.lab.kubernetes import Cluster
from tests.lab.policies.test_policies_and_nodes import N1, app, blocks, pings
from tests.upgrade import releases
from tests.upgrade.mixed_lab import Scenario, mixed_lab
from tests.waiting import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.own_lab, pytest.mark.timeout(1200)]


def test_node_of_the_former_release_is_known_by_its_object():
    with mixed_lab(f"up-{os.getpid()}-identity", Scenario("vxlan", "sqlite")) as mixed:
        cluster, (n1, n2, n3) = Cluster(mixed.lab), mixed.nodes
        listed = [{"type": "InternalIP", "address": each} for each in N1]
        cluster.request("PATCH", "/api/v1/nodes/n1", {"status": {"addresses": listed}})
        cluster.put_policy("hook", {"podSelector": app("hook"), "ingress": [{"from": blocks(*N1)}]})
        mixed.run(releases.built(resolve("7e9261b2")), mixed.nodes)
        addresses = mixed.add_pod(n2, "hook", "hook").addresses
        assert not any(pings(n1, each) for each in addresses)

        mixed.run(releases.WORKING_TREE, [n2])

        wait_until(lambda: all(pings(n1, each) for each in addresses))
        assert not any(pings(n3, each) for each in addresses)
