"""Each workload that works on the reference bridge works on weave-net with its default values."""

import pytest

from tests.workloads.hosts import HOSTS
from tests.workloads.table import entries

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

# One entry for each fault that the table has found. They run on the bridge and on weave-net.
EACH_PUSH = (
    "plain-stun-v4",
    "plain-idle-pool-outside-v6",
    "plain-crawler-lan-v6",
    "plain-datagrams-60k-service-v4",
    "plain-to-our-ports-outside-v6",
    "plain-host-program-to-our-ports-v4",
    "plain-vxlan-outside-6784-v4",
    "plain-stray-fin-v4",
    "plain-second-interface-v4",
    "plain-multicast-mdns-v6",
    "vpn-crawler-outside-v4",
)


@entries(HOSTS, EACH_PUSH)
def test_workload(scene, workload):
    workload.run(scene)
