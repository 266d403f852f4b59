"""Allowed connections of protected pods work beside the last release, and after a rollback."""

import os

import pytest

from tests.lab.kubernetes import passes
from tests.lab.policies.test_policy_crossing_paths import has_detours, talk
from tests.upgrade import mixed_lab as mixed_labs
from tests.upgrade import releases
from tests.upgrade.mixed_lab import Scenario, mixed_lab
from tests.waiting import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(600)]


def test_first_packets_pass_between_releases_on_a_direct_path(monkeypatch):
    usual = mixed_labs._variables
    monkeypatch.setattr(mixed_labs, "_variables", lambda s: {**usual(s), "WEAVE_DIRECT": "1"})
    former = releases.built(releases.chosen())
    with mixed_lab(f"up-{os.getpid()}-tag", Scenario("vxlan", "sqlite")) as mixed:
        n1, n2, _ = mixed.nodes
        mixed.run(former, mixed.nodes)
        dbs = [mixed.add_pod(node, f"db-{node.name}", "db") for node in (n1, n2)]
        webs = [mixed.add_pod(node, f"web-{node.name}", "web") for node in (n2, n1)]

        def allowed():
            pairs = zip(dbs, webs, strict=True)
            return all(passes(db, web) and passes(web, db) for db, web in pairs)

        wait_until(allowed)
        for node in (n1, n2):
            mixed.run(releases.WORKING_TREE, [node])
            wait_until(lambda node=node: has_detours(node))
            assert allowed()
        assert not talk(*dbs)

        mixed.run(former, [n1])
        assert allowed()
