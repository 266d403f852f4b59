"""Pods reach a virtual IP of another node, also if its network is not masqueraded."""

import pytest

from tests.lab.multicast.members import shell
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec
from weave_lab.layout import UNDERLAY_IPV4, UNDERLAY_IPV6

pytestmark = pytest.mark.lab


def test_pod_reaches_a_virtual_ip_in_a_listed_network():
    listed = {"WEAVE_NON_MASQUERADE_CIDRS": f"{UNDERLAY_IPV4}.0/24,{UNDERLAY_IPV6}:/64"}
    virtual = f"{UNDERLAY_IPV4}.77", f"{UNDERLAY_IPV6}:77"
    with Lab.up(LabSpec("t-virtual", 2, "10.32.0.0/12,fd00:32::/48", listed)) as lab:
        pod = lab.node("n1").add_pod("a")

        for address in virtual:
            shell(lab.node("n2"), f"ip address add {address} dev eth0 nodad preferred_lft 0")

        wait_until(
            lambda: not any(pod.exec(["ping", "-c1", "-W1", a]).returncode for a in virtual), 15
        )
