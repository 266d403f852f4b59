"""Traps of the data plane. Each test removes a guard and shows the fault. Then the router restores
the guard, and the fault is gone.

All tests run with every setting of `rp_filter` and `bridge-nf-call-iptables`, because nodes can
have any of them. A push runs two of the six.
The nodes are a, b and c. Each has the pods p0 and p1.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.kernel.cluster import Cluster, cluster
from tests.kernel.traps.filters import ALL_FILTERS, OF_EACH_PUSH, Filters
from tests.tiers import all_at_night


@pytest.fixture(scope="package")
def shared() -> Iterator[Cluster]:
    """One cluster for all tests and settings, because creating one takes longer than
    changing its settings."""
    with cluster(4) as made:
        yield made


@pytest.fixture(scope="module", params=all_at_night(ALL_FILTERS, OF_EACH_PUSH), ids=str)
def filters(request: pytest.FixtureRequest, shared: Cluster) -> Filters:
    """The sysctls of this run."""
    chosen: Filters = request.param
    for node in shared.nodes:
        node.set_filters(chosen.rp_filter, chosen.bridge_nf)
    return chosen


@pytest.fixture
def whole(shared: Cluster, filters: Filters) -> Iterator[Cluster]:
    """The repaired cluster with these sysctls."""
    yield shared
    shared.reconcile()
