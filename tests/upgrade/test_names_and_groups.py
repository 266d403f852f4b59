"""Names and multicast pass between two releases, and outlive an upgrade and a rollback."""

import os

import pytest

from tests.lab.containers.plain_hosts import lookup
from tests.lab.multicast.members import assert_delivery, assert_groups_work, joined
from tests.upgrade import releases
from tests.upgrade.mixed_lab import PATIENCE_S, Scenario, mixed_lab
from tests.waiting import wait_until
from weave_lab.engines import isolate, shell
from weave_lab.groups import GroupSocket
from weave_lab.services import HOST

pytestmark = [pytest.mark.lab, pytest.mark.own_lab, pytest.mark.timeout(1200)]

GROUP, LATE_GROUP = "239.1.1.1", "239.1.1.2"


def run_host(node, release):
    node.stop("host")
    node.launch("host", python=release.python)
    node.wait_serving(HOST, PATIENCE_S)


def test_names_and_groups_work_after_an_upgrade_and_a_rollback():
    former = releases.built(releases.chosen())
    scenario = Scenario("vxlan", "redis", kubernetes=False, policies=False)
    with mixed_lab(f"up-{os.getpid()}-dns", scenario) as mixed:
        changing, staying, _ = mixed.nodes
        both, names = (changing, staying), {}

        def add_names(step):
            for node in both:
                name, address = f"{step}-{node.name}", f"192.0.2.{len(names) + 1}"
                shell(node, f"weave dns-add {address} -h {name}")
                names[name] = [address]

        def found():
            return [{name: lookup(node, name) for name in names} for node in both]

        mixed.run(former, mixed.nodes)
        for node in both:
            isolate(node)
            run_host(node, former)
        add_names("first")
        with (
            joined(GROUP, [node.add_pod(f"member-{node.name}") for node in both]) as members,
            GroupSocket(changing.add_pod("from-near"), GROUP) as from_near,
            GroupSocket(staying.add_pod("from-far"), GROUP) as from_far,
            # The former release refuses such a group, and must not refuse the others with it.
            joined("ff02::fb", [mdns := changing.add_pod("mdns")]) as [link_local],
        ):
            for step, release in (("upgraded", releases.WORKING_TREE), ("back", former)):
                mixed.run(release, [changing])
                run_host(changing, release)
                add_names(step)

                wait_until(lambda: found() == [names, names], PATIENCE_S, state=found)
                assert_delivery(from_near, members)
                assert_delivery(from_far, members)
                if release is releases.WORKING_TREE:
                    with GroupSocket(changing.add_pod("asker"), "ff02::fb") as asker:
                        assert_delivery(asker, [link_local])
                    assert_groups_work(staying.add_pod("late"), [mdns], [LATE_GROUP])
