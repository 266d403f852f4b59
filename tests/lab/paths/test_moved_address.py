"""The underlay address of a node changes, as with a new DHCP lease. Its pods stay connected."""

from __future__ import annotations

import time

import pytest

from tests.tiers import all_at_night
from weave_lab import Lab, LabSpec, traffic
from weave_lab.host import Trait

pytestmark = pytest.mark.lab

LIMIT_S = 30.0
OLD, NEW = "10.99.0.2", "10.99.0.102"


@pytest.mark.parametrize(
    "host", all_at_night(["", Trait.NO_IPV6, Trait.KUBERNETES], each_push=[Trait.KUBERNETES])
)
def test_pods_stay_connected_when_the_address_of_a_node_changes(host: str) -> None:
    with Lab.up(LabSpec(name="t-moved", nodes=2, host=host)) as lab:
        n1, n2 = lab.nodes()
        pods = [n1.add_pod("a"), n2.add_pod("b")]

        script = f"ip addr del {OLD}/24 dev eth0; ip addr add {NEW}/24 dev eth0"
        assert n2.exec(["sh", "-ec", script]).returncode == 0

        deadline = time.monotonic() + LIMIT_S
        while f"underlay addresses are now {NEW}" not in n2.log("gossip") or (
            traffic.unreachable_pairs(pods)
        ):
            assert time.monotonic() < deadline, n1.exec(["weave", "status"]).stdout
            time.sleep(0.1)
        # The node replaced its link itself. Otherwise its peer learns the new address after the old
        # link was silent for seven seconds.
        assert "this host no longer has the address of this connection" in n2.log("gossip")
