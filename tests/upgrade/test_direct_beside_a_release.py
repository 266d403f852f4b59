"""Nodes of the last release answer the probes of a direct path."""

import os

import pytest

from tests.lab.kubernetes import passes
from tests.upgrade import mixed_lab as mixed_labs
from tests.upgrade import releases
from tests.upgrade.mixed_lab import Scenario, mixed_lab
from tests.waiting import wait_until
from weave.router.v1 import router_pb2 as pb

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(600)]

_WALL = """table inet cloud { chain c { type filter hook prerouting priority -400
    iifname eth0 ip saddr 10.32.0.0/12 meta l4proto tcp drop; }; }"""


def test_path_to_a_former_release_is_direct_while_all_protocols_pass(monkeypatch):
    usual = mixed_labs._variables
    monkeypatch.setattr(mixed_labs, "_variables", lambda s: {**usual(s), "WEAVE_DIRECT": "1"})
    scenario = Scenario("vxlan", "sqlite", policies=False, flow_cache=False)
    with mixed_lab(f"up-{os.getpid()}-direct", scenario) as mixed:
        n1, n2, n3 = mixed.nodes
        mixed.run(releases.built(releases.chosen()), mixed.nodes)
        mixed.run(releases.WORKING_TREE, [n1])
        near, far = (mixed.add_pod(node, f"p-{node.name}", "web") for node in (n1, n3))

        def kinds():
            return sorted(path.kind for path in mixed.status(n1).paths)

        assert n2.exec(["nft", _WALL]).returncode == 0
        wait_until(lambda: kinds() == sorted([pb.PATH_KIND_VXLAN, pb.PATH_KIND_DIRECT]))
        n2.exec(["nft", "delete table inet cloud"])

        wait_until(lambda: kinds() == [pb.PATH_KIND_DIRECT] * 2)
        assert passes(near, far)
