"""The lab of an entry, which the following entries share, and its scene."""

import contextlib

import pytest

from tests.workloads.hosts import HOSTS, HOSTS_ON_DEBIAN_KERNEL
from tests.workloads.networks import NETWORKS
from tests.workloads.site import Scene, Site


@pytest.fixture(scope="module")
def site_of(tmp_path_factory):
    """Keeps the last lab. If it does not start, its other entries fail at once."""
    kept = {}

    def site(host, network):
        if (host, network) not in kept:
            kept.clear()
            stack.close()
            kept[host, network] = None
            prepare = (HOSTS | HOSTS_ON_DEBIAN_KERNEL)[host]
            folder = tmp_path_factory.mktemp("site")
            kept[host, network] = Site(stack, folder, prepare, NETWORKS[network])
        assert kept[host, network], "the lab did not start: see its first entry"
        return kept[host, network]

    with contextlib.ExitStack() as stack:
        yield site


@pytest.fixture
def scene(site_of, host, network, version, tmp_path):
    with contextlib.ExitStack() as stack:
        yield Scene(site_of(host, network), version, stack, tmp_path)
