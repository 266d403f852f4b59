"""The working tree meets a cluster or a host of 0.3.0, so its upgrade skips 0.4.0."""

import os
import time
from functools import partial

import pytest

from scripts.former_releases import LAST_RELEASE, resolve
from tests.lab.install.test_uninstall import differences, dump
from tests.lab.policies.test_policies_and_nodes import pings
from tests.plain_host.hosts import hosts
from tests.plain_host.test_launch import PIDS, STATE
from tests.upgrade import releases
from tests.upgrade.mixed_lab import Scenario, mixed_lab
from tests.waiting import wait_until
from weave_lab.command import check

pytestmark = [pytest.mark.lab, pytest.mark.own_lab, pytest.mark.timeout(1200)]

ADVICE = "Upgrade to 0.4.0 first"
# 0.3.0 ignores it.
CHART = {"WEAVE_PREFLIGHT": "true"}
# A service that does not wait changes its node within this time.
CHANGE_S = 5


@pytest.fixture
def mixed():
    with mixed_lab(f"up-{os.getpid()}-skip", Scenario("vxlan", "sqlite")) as made:
        yield made


@pytest.fixture
def old():
    return releases.built(resolve("8e00c089"))


def stop(*nodes):
    for node in nodes:
        node.stop()
        node.stop("npc")


def make_folders(node, release):
    """Runs the init container of an agent."""
    check([*node.enter(), "sh", str(release.tree / "images/make-folders")])


def apply(mixed, release, nodes):
    stop(*nodes)
    for node in nodes:
        make_folders(node, release)
    mixed.run(release, nodes, **CHART)


def status(node):
    return " ".join(node.exec(["weave", "status"]).stdout.split())


def kernel_and_files(node):
    found = dump(node)
    del found["sockets"]
    # SQLite makes this index for a reader, too.
    found["files"] = {path: sum_ for path, sum_ in found["files"].items() if path[-4:] != "-shm"}
    return found


def assert_new_agent_waits(mixed, node, is_connected):
    stop(node)
    before, told = kernel_and_files(node), node.log("gossip").count(ADVICE)

    make_folders(node, releases.WORKING_TREE)
    for service in mixed.services:
        node.launch(service.name, environment=releases.WORKING_TREE.variables | CHART)
    wait_until(lambda: node.log("gossip").count(ADVICE) > told, 30)
    time.sleep(CHANGE_S)

    assert "still runs 0.3.0" in status(node)
    assert ADVICE in status(node)
    assert node.not_ready_reason()
    assert all(node.service_process(service.name) for service in mixed.services)
    assert is_connected()
    stop(node)
    assert differences(before, kernel_and_files(node)) == []


def test_first_new_agent_changes_nothing_until_the_cluster_has_the_last_release(mixed, old):
    n1, n2, _ = mixed.nodes
    apply(mixed, old, mixed.nodes)
    near, far = mixed.add_pod(n1, "near", "web"), mixed.add_pod(n2, "far", "web")
    is_connected = partial(pings, near, far.addresses[0])
    wait_until(is_connected)

    assert_new_agent_waits(mixed, n1, is_connected)
    apply(mixed, old, [n1])
    assert_new_agent_waits(mixed, n1, is_connected)
    for node in mixed.nodes:
        apply(mixed, releases.built(resolve(LAST_RELEASE)), [node])
    assert ADVICE not in status(n1)
    apply(mixed, releases.WORKING_TREE, [n1])

    assert is_connected()


def test_state_of_an_old_release_opens_when_all_its_agents_have_stopped(mixed, old):
    n1, n2, n3 = mixed.nodes
    apply(mixed, old, mixed.nodes)
    near, far = mixed.add_pod(n1, "near", "web"), mixed.add_pod(n2, "far", "web")
    stop(*mixed.nodes)

    apply(mixed, releases.WORKING_TREE, [n1, n2])

    wait_until(lambda: pings(near, far.addresses[0]))
    # An old agent that returns holds no current node back, and the status names it.
    apply(mixed, old, [n3])
    apply(mixed, releases.WORKING_TREE, [n1])
    wait_until(lambda: "n3 (0.3.0)" in status(n1))


@pytest.mark.nightly
def test_launch_leaves_the_units_of_an_old_release_alone(old):
    last = releases.built(resolve(LAST_RELEASE))
    with hosts(f"up-{os.getpid()}-host", 1) as (host,):
        host.boot()
        host.sh(f"{old.python} -I -m weave_cli launch; weave prime")
        state = f"{STATE}; {PIDS}; cat /etc/systemd/system/weave@.service /var/lib/weave/launch/*"
        before = host.sh(state)

        assert "Upgrade all hosts to 0.4.0 first" in host.refused("weave launch")

        assert host.sh(state) == before
        host.sh(f"{last.python} -I -m weave_cli launch; weave launch; weave prime")
