"""A peer of a release without DNS passes names on."""

import os

import pytest

from scripts.former_releases import resolve
from tests.lab.containers.plain_hosts import resolved
from tests.upgrade import releases
from tests.upgrade.mixed_lab import Scenario, mixed_lab
from weave_lab.engines import isolate, shell

pytestmark = [pytest.mark.lab, pytest.mark.own_lab, pytest.mark.timeout(1200)]


def test_names_pass_a_peer_of_a_former_release():
    scenario = Scenario("vxlan", "redis", kubernetes=False, policies=False)
    with mixed_lab(f"up-{os.getpid()}-names", scenario) as mixed:
        n1, n2, n3 = mixed.nodes
        mixed.run(releases.WORKING_TREE, mixed.nodes)
        mixed.run(releases.built(resolve("7e9261b2")), [n2])
        mixed.lab.cut("n1", "n3")
        for node in (n1, n3):
            isolate(node)
            node.start("host")

        shell(n1, "weave dns-add 192.0.2.7 -h printer")

        assert resolved(n3, "printer") == ["192.0.2.7"]
        assert n2.add_pod("new").address
        assert "Traceback" not in n2.log("gossip")
