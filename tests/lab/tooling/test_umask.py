"""A lab works whatever the umask of its user is."""

import os

import pytest

from tests.lab.kubernetes import cluster_with_npc
from tests.tiers import all_at_night

pytestmark = pytest.mark.lab


@pytest.mark.parametrize("umask", all_at_night([0o077, 0o027], each_push=[0o077]), ids=oct)
def test_lab_with_kubernetes_starts_a_pod(umask):
    before = os.umask(umask)
    try:
        with cluster_with_npc("t-umask", 1, {}) as cluster:
            assert cluster.add_pod("n1", "web", "web").address
    finally:
        assert os.umask(before) == umask
