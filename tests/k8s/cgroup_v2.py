"""A node of the test cluster starts pods in a privileged container on a host with only cgroup v2.

The jobs of the GitHub workflows run in such a container. This changes the cgroups of its machine,
so `make test-cgroup-v2` runs it in a virtual one.
"""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.k8s import enclosure
from tests.k8s.cluster import ROOT, Cluster, wait
from weave_lab import pause

pytestmark = pytest.mark.timeout(900)

CGROUPS = Path("/sys/fs/cgroup")
MEMORY = 64 << 20
# As Docker starts a job: its cgroup is the root of a new cgroup namespace.
JOB = """
echo $$ >/sys/fs/cgroup/job/cgroup.procs
exec unshare --cgroup --mount bash -ec '
    umount /sys/fs/cgroup && mount -t cgroup2 cgroup /sys/fs/cgroup
    scripts/leave-root-cgroup
    exec "$0" -m tests.k8s.cgroup_v2' "$0"
"""


def test_kubelet_starts_a_pod_with_limits_in_a_job_of_ci():
    assert (CGROUPS / "cgroup.controllers").exists(), "this machine has cgroup v1"
    for controller in (CGROUPS / "cgroup.controllers").read_text().split():
        (CGROUPS / "cgroup.subtree_control").write_text(f"+{controller}")
    (CGROUPS / "job").mkdir()

    job = subprocess.run(["bash", "-ec", JOB, sys.executable], cwd=ROOT, check=False)

    assert job.returncode == 0


def start_pod():
    """The kubelet starts a static pod without a control plane."""
    enclosure.enter()
    cluster = Cluster(1)
    (node,) = cluster.nodes
    limits = {"cpu": "500m", "memory": str(MEMORY)}
    container = {"name": "main", "image": pause.NAME, "resources": {"limits": limits}}
    spec = {"hostNetwork": True, "enableServiceLinks": False, "containers": [container]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "limited"}, "spec": spec}

    def runs_with_its_limit():
        return any(
            (group / "memory.max").read_text() == f"{MEMORY}\n" and "pause" in _programs(group)
            for group in (path.parent for path in CGROUPS.glob("k8s.io/*/memory.max"))
        )

    def refusals():
        log = node.folder / "containerd.log"
        lines = log.read_text().splitlines() if log.exists() else []
        return [line for line in lines if "cannot enter cgroupv2" in line]

    try:
        cluster.lay_out([])
        cluster.start_node(node)
        (node.folder / "manifests" / "limited.json").write_text(json.dumps(pod))
        wait("the pod runs with its limit", lambda: refusals() or runs_with_its_limit(), 600)
        assert not refusals(), refusals()[0]
    finally:
        cluster.down()


def _programs(group):
    processes = (group / "cgroup.procs").read_text().split()
    return " ".join(Path(f"/proc/{each}/comm").read_text() for each in processes)


if __name__ == "__main__":
    start_pod()
