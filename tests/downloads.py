"""Downloads and builds what the tests of a push need, except for those of the real cluster.

    python -m tests.downloads

With `--own-network` a test reaches no other machine. And a build would take the processors from a
test with a deadline.
"""

import subprocess

from scripts.former_releases import ROOT
from services.sleeve.tests.test_interoperation import PROGRAM as WIREGUARD_GO
from tests.disturbances import programs
from tests.lab.api.test_api import GRPCURL
from tests.upgrade import releases
from weave_lab import engines


def main():
    for module in (GRPCURL, WIREGUARD_GO):
        module.find_all(list(module.packages))
    programs.unpacked()
    engines.download_docker()
    subprocess.run([ROOT / "scripts/download-newer-nft"], check=True)
    releases.built(releases.chosen())


if __name__ == "__main__":
    main()
