"""A claim never relies on the holdings of a node that runs the last release again."""

import base64
import os
import time

import pytest

from tests.lab.addresses.test_false_records import read
from tests.lab.addresses.test_reinstalled import power_off
from tests.lab.diagnosis.test_command import weave
from tests.lab.kubernetes import Cluster
from tests.upgrade import releases
from tests.upgrade.mixed_lab import Scenario, mixed_lab
from tests.waiting import wait_until
from weave_gossip.kubernetes.configmap import encode_key
from weave_ipam.codec import fence_book
from weave_ipam.codec.coordination import decode_returns
from weave_ipam.core.takeover.claimant import SETTLE_S
from weave_ipam.core.takeover.round import SILENT_S
from weave_kubernetes.survey import NODES

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(600)]


def recorded(lab):
    """The names of the nodes that have holdings."""
    value = base64.b64decode(read(lab)[encode_key(fence_book.RETURNS)].partition(":")[2])
    return {each.nickname for each in decode_returns(value) if each.holdings}


def test_rollback_withdraws_the_holdings_and_an_upgrade_records_them():
    former = releases.built(releases.chosen())
    scenario = Scenario("vxlan", "sqlite", policies=False)
    with mixed_lab(f"up-{os.getpid()}-held", scenario) as mixed:
        n1, n2, n3 = mixed.nodes
        mixed.run(former, mixed.nodes)
        pods = [mixed.add_pod(node, "a", "web") for node in mixed.nodes]
        for node in mixed.nodes:
            mixed.run(releases.WORKING_TREE, [node])
        wait_until(lambda: recorded(mixed.lab) == {"n1", "n2", "n3"})

        mixed.run(former, [n3])
        wait_until(lambda: recorded(mixed.lab) == {"n1", "n2"})
        n3.stop()
        power_off(n2)
        Cluster(mixed.lab).request("DELETE", f"{NODES}/n2", {})

        wait_until(lambda: "(n3) to acknowledge" in weave(n1, "status", "ipam"), 120.0)
        time.sleep(SILENT_S + SETTLE_S)
        assert "(n3) to acknowledge" in weave(n1, "status", "ipam")

        mixed.run(former, [n3])
        wait_until(lambda: "without an owner" not in weave(n1, "status", "ipam"))
        pods = [pods[0], pods[2], *(mixed.add_pod(node, "b", "web") for node in (n1, n3))]
        assert len({pod.address for pod in pods}) == len(pods)
