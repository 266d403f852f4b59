"""Two Nodes have one address, as with the NAT card of VirtualBox. Another card connects them."""

import pytest

from tests.lab.kubernetes import Cluster
from tests.waiting import wait_until
from weave_kubernetes.testing.api_server import node as node_object
from weave_lab import Lab, LabSpec

pytestmark = pytest.mark.lab


def status(node):
    return node.exec(["weave", "status"]).stdout


def register(lab, node, address):
    Cluster(lab).request("PUT", f"/api/v1/nodes/{node.name}", node_object(node.name, address))


@pytest.mark.parametrize("shared", ["10.0.2.15", "fd17::15"])
def test_status_names_both_nodes_until_each_has_its_own_address(shared):
    with Lab.create(LabSpec(name="t-shared", nodes=2, host="kubernetes")) as lab:
        for node in lab.nodes():
            assert node.exec(["ip", "address", "add", shared, "dev", "lo"]).returncode == 0
            register(lab, node, shared)
        for node in lab.nodes():
            for service in ("gossip", "ipam", "router", "cni-shim"):
                node.launch(service)
        wait_until(lambda: any("unreachable peers" in status(each) for each in lab.nodes()), 60)

        for said in map(status, lab.nodes()):
            assert f"Problem: gossip: the Nodes n1, n2 share the address {shared}" in said
            assert "--node-ip" in said
            assert "rmpeer" not in said

        for node in lab.nodes():
            register(lab, node, node.address)
        wait_until(lambda: all("DataPath: ready" in status(each) for each in lab.nodes()), 60)
        assert not any("--node-ip" in status(each) for each in lab.nodes())
