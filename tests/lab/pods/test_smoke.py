"""The one lab of `make test`: three nodes carry packets, and name their build."""

import pytest

from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, traffic
from weave_model.version import VERSION

pytestmark = [pytest.mark.lab, pytest.mark.smoke]


@pytest.fixture(scope="module")
def lab():
    with Lab.up(LabSpec(name="t-smoke", nodes=3)) as made:
        yield made


def test_pods_of_all_nodes_reach_each_other(lab):
    pods = [node.add_pod(name) for node in lab.nodes() for name in ("a", "b")]

    assert len({pod.address for pod in pods}) == 6
    assert traffic.unreachable_pairs(pods) == []
    assert traffic.transfer(pods[0], pods[-1], 1_000_000).size == 1_000_000


@pytest.mark.parametrize("service", ["gossip", "ipam", "router", "cni-shim"])
def test_first_log_line_has_the_version(lab, service):
    assert VERSION in lab.node("n1").log(service).splitlines()[0]


def test_status_has_the_version_of_each_peer(lab):
    def named():
        shown = lab.node("n1").exec(["weave", "status", "peers"]).stdout
        return shown.count(f" version={VERSION}\n")

    wait_until(lambda: named() == 3)
