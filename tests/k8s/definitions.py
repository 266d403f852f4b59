"""The API server does not serve a new CRD at once."""

import subprocess

from tests.k8s.cluster import ClusterError
from tests.waiting import wait_until


def wait_until_served(cluster, names):
    """`kubectl wait` would fail at once for a definition that has no status yet."""

    def can_list():
        try:
            cluster.kubectl("get", ",".join(names))
        except ClusterError, subprocess.CalledProcessError:
            return False
        return True

    wait_until(can_list)
