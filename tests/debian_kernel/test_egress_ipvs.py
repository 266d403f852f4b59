"""A selected pod keeps its egress address behind a Service of IPVS with an endpoint outside."""

import pytest

from tests.lab.egress import egress_lab
from tests.lab.egress.egress_lab import EGRESS, FIRST, PORT, RANGES, SERVER, hold, seen_as
from tests.lab.encryption import encrypted_lab
from tests.lab.spaces import host
from weave_lab import Lab, LabSpec

SERVICES = "10.96.0.7", "fd00:96::7"
PATIENCE_S = 20


def balance(node):
    """What kube-proxy does in the mode `ipvs`."""
    space = host(node)
    for service, server in zip(SERVICES, SERVER, strict=True):
        space.add_loopback_address(service)
        virtual, real = (f"[{a}]:{PORT}" if ":" in a else f"{a}:{PORT}" for a in (service, server))
        space.run("ipvsadm", "-A", "-t", virtual, "-s", "rr")
        space.run("ipvsadm", "-a", "-t", virtual, "-r", real, "-m")
    space.set_sysctl("net/ipv4/vs/conntrack", "1")


def through_services(pod, timeout_s=PATIENCE_S):
    return tuple(seen_as(pod, each, timeout_s=timeout_s) for each in SERVICES)


@pytest.mark.timeout(1500)
def test_pod_leaves_with_its_address_or_not_at_all():
    with Lab.create(LabSpec("t-egress-ipvs", 2, RANGES, {"WEAVE_EGRESS": EGRESS})) as lab:
        egress_lab.make_strict(lab)
        encrypted_lab.start(*lab.nodes())
        n1, n2 = lab.nodes()
        for node in (n1, n2):
            balance(node)
        pods, other = [node.add_pod("pay-0") for node in (n1, n2)], n1.add_pod("other")
        with egress_lab.outside(lab) as capture:
            assert [through_services(each, 2) for each in pods] == [("", "")] * 2
            assert capture.take() == set()

            hold(n2, FIRST)
            for pod in pods:
                egress_lab.wait_for(pod, FIRST, 10 * PATIENCE_S)

            assert [through_services(each) for each in pods] == [FIRST] * 2
            assert capture.take() == set(FIRST)
            assert through_services(other) == (n1.layout.address, n1.layout.address6)
