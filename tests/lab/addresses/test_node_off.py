"""The oldest nodes of a pool are deleted while another node is switched off."""

import os

import pytest

from tests.lab.addresses.test_false_records import get
from tests.lab.addresses.test_reinstalled import power_off
from tests.lab.diagnosis.test_command import shares, weave
from tests.lab.kubernetes import Cluster
from tests.waiting import wait_until
from weave_kubernetes.survey import NODES, is_served
from weave_lab import Lab, LabSpec, traffic

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

SIZE = 1 << 16
PODS = 40


def test_new_node_gets_the_addresses_of_deleted_ones_and_the_absent_node_returns():
    spec = LabSpec(f"t-off-{os.getpid()}", 4, "10.244.0.0/16", host="kubernetes")
    with Lab.create(spec) as lab:
        n1, n2, n3, n4 = lab.nodes()
        for node in lab.nodes():
            node.launch()
            node.wait_ready()
            node.add_pod("first")
        wait_until(lambda: all(is_served(get(lab, f"{NODES}/{n.name}")) for n in lab.nodes()))
        absent = shares(n4)["n3"]

        for node in (n3, n1, n2):
            power_off(node)
        for node in (n1, n2):
            Cluster(lab).request("DELETE", f"{NODES}/{node.name}", {})

        wait_until(lambda: shares(n4) == {"n3": absent, "n4": SIZE - absent}, 120.0)
        assert absent <= SIZE // 2
        assert "without an owner" not in weave(n4, "status", "ipam")
        pods = [n4.add_pod(f"p{number}") for number in range(PODS)]

        n3.start()
        n3.wait_ready()
        pods += [n3.add_pod(f"back{number}") for number in range(PODS)]

        assert len({pod.address for pod in pods}) == len(pods)
        wait_until(lambda: shares(n3) == shares(n4))
        for pod in pods[PODS:]:
            wait_until(lambda pod=pod: not traffic.unreachable_pairs([pods[0], pod]))
