"""Gets all that tests of a cluster need from other machines. In their enclosure, they reach none.

python -m tests.k8s.downloads
"""

import os
import subprocess

from scripts.release.versions import ROOT
from tests.k8s import cluster, former_release
from tests.k8s.conformance import suites

# The build of an emulated image takes a quarter of an hour, so only the nightly run has both.
ARCHITECTURES = (
    os.environ.get("ARCHITECTURES")
    or subprocess.check_output(["dpkg", "--print-architecture"], text=True)
).split()


def main():
    cluster.download_programs()
    suites.cluster_policy_definition()
    former_release.built()
    for architecture in ARCHITECTURES:
        build = [ROOT / "scripts/build-images", "--if-missing"]
        subprocess.run(build, env=os.environ | {"ARCH": architecture}, check=True)


if __name__ == "__main__":
    main()
