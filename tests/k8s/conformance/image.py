"""The image of the pods that the suites create."""

from __future__ import annotations

from pathlib import Path

from tests.k8s.cluster import Cluster
from tests.k8s.conformance import programs
from tests.k8s.host_files import with_libraries
from weave_lab.oci import write_archive

# The names that Kubernetes, network-policy-api and cyclonus ask for.
NAMES = (
    "registry.k8s.io/e2e-test-images/agnhost:2.63.0",
    "registry.k8s.io/e2e-test-images/agnhost:2.45",
    "docker.io/mfenwick100/cyclonus-worker:latest",
)


def load(cluster: Cluster, folder: Path) -> None:
    """Writes the archive into a folder and imports it on all nodes."""
    archive = folder / "agnhost.tar"
    # network-policy-api starts agnhost by /bin/bash.
    files = {name.removeprefix("usr/"): data for name, data in with_libraries("bash").items()}
    files |= {name: programs.find(name).read_bytes() for name in ("agnhost", "worker")}
    write_archive(archive, NAMES[0], files, ["/agnhost", "pause"])
    images = ["ctr", "-n", "k8s.io", "images"]
    for node in cluster.nodes:
        node.exec(*images, "import", str(archive))
        for name in NAMES[1:]:
            node.exec(*images, "tag", "--force", NAMES[0], name)
