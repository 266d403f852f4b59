"""What a runtime on Kubernetes sees of a node that cannot add pods."""

import pytest

from tests.waiting import wait_until
from weave_lab import Lab, LabSpec
from weave_lab.cni import CniError

pytestmark = pytest.mark.lab


@pytest.fixture(scope="module")
def node():
    with Lab.create(LabSpec(name="t-kubelet", nodes=1, host="kubernetes")) as lab:
        (only,) = lab.nodes()
        only.launch()
        only.wait_ready()
        yield only


@pytest.mark.parametrize(("service", "name"), [("ipam", "ipam"), ("cni-shim", "weave-net")])
def test_status_succeeds_and_add_names_the_service_that_is_down(node, service, name):
    node.kill(service)
    wait_until(node.not_ready_reason)

    node.runtime().status(node.network())
    with pytest.raises(CniError, match=f"code 11: .*{name} does not answer"):
        node.add_pod(f"without-{service}")

    node.launch(service)
    node.wait_ready()
