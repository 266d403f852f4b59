"""Combines hosts, networks, workloads and IP versions to the entries of the table."""

from itertools import product

import pytest

from tests.workloads import packets, programs  # noqa: F401 - they fill WORKLOADS
from tests.workloads.networks import NETWORKS
from tests.workloads.workloads import WORKLOADS

# On the bridge, these large pings stay unanswered after the ICMP error from the smaller link.
_NOT_ON_THE_BRIDGE = "jumbo-bridge-ping-outside-v6"
_KNOWN_FAULTS = {
    "multicast-all-nodes-v6": "ff02::1 ends on the pod's own link",
    "link-local-v6": "no policy knows a link-local address, so the guard drops it",
}


def entries(hosts, each_push=()):
    """Parametrizes a test. The entries of one lab follow each other, and one worker runs them."""
    found = []
    for host, network, (name, workload) in product(hosts, NETWORKS, WORKLOADS.items()):
        if host != "plain" and not workload.depends_on_host:
            continue
        if network == "bridge" and workload.bridge_fails:
            continue
        for version in workload.versions:
            label = f"{host}-{network}-{name}-v{version}"
            if label == _NOT_ON_THE_BRIDGE:
                continue
            marks = [pytest.mark.xdist_group(f"workloads-{host}-{network}")]
            if network == "fast-path" or f"{host}-{name}-v{version}" not in each_push:
                marks.append(pytest.mark.nightly)
            entry = host, network, workload, version
            if network != "bridge" and (reason := _KNOWN_FAULTS.get(f"{name}-v{version}")):
                marks.append(pytest.mark.xfail(strict=True, reason=reason))
            found.append(pytest.param(*entry, marks=marks, id=label))
    return pytest.mark.parametrize(("host", "network", "workload", "version"), found)
