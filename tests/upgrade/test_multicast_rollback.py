"""A node with members goes back to a release without multicast, and forward again."""

import os

import pytest

from scripts.former_releases import resolve
from tests.lab.kubernetes import passes
from tests.lab.multicast.members import assert_delivery, assert_groups_work, joined
from tests.upgrade import releases
from tests.upgrade.mixed_lab import Scenario, mixed_lab
from tests.waiting import wait_until
from weave_lab.groups import GroupSocket

pytestmark = [pytest.mark.lab, pytest.mark.own_lab, pytest.mark.timeout(1200)]

GROUP = "239.1.1.1"


def test_former_release_delivers_no_copies_because_its_policies_would_miss_them():
    with mixed_lab(f"up-{os.getpid()}-groups", Scenario("vxlan", "sqlite")) as mixed:
        n1, n2, n3 = mixed.nodes
        mixed.run(releases.WORKING_TREE, mixed.nodes)
        a, b, c, d = (mixed.add_pod(n, f"p{i}", "web") for i, n in enumerate((n1, n2, n2, n3)))
        with (
            GroupSocket(a, GROUP) as far,
            GroupSocket(b, GROUP) as near,
            joined(GROUP, [c, d]) as members,
        ):
            assert_delivery(far, members)

            mixed.run(releases.built(resolve("7e9261b2")), [n2])

            near.say(b"near")
            assert_delivery(far, members[1:])
            assert not any(members[0].heard())
            wait_until(lambda: passes(a, c) and not mixed.status(n2).problems)

            n2.stop("router")
            n2.start("router", environment=releases.WORKING_TREE.variables)

            wait_until(lambda: "of a former release" in n2.log("router"))
            near.say(b"near")
            assert_delivery(far, members[1:])
            assert not any(members[0].heard())

        mixed.run(releases.WORKING_TREE, [n2])

        assert_groups_work(a, [c, d])
