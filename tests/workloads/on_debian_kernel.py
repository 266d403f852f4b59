"""The table on hosts with a bond or a VLAN. `make test-workloads-debian-kernel` runs it."""

import pytest

from tests.workloads.hosts import HOSTS_ON_DEBIAN_KERNEL
from tests.workloads.table import entries

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1800)]


@entries(HOSTS_ON_DEBIAN_KERNEL)
def test_workload(scene, workload):
    workload.run(scene)
