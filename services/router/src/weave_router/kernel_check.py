"""Says whether this kernel can run a default node: `python -m weave_router.kernel_check`.

It needs root. It changes nothing, except that the kernel loads modules.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Sequence

from weave_router.kernel import requirements
from weave_router.kernel.firewall import features

# What only npc needs. A test compares it with npc's own list, which the router may not import.
OF_POLICIES = {
    "CONFIG_NF_CONNTRACK_LABELS": "ct label set 97",
    "CONFIG_NFT_LOG with CONFIG_NETFILTER_NETLINK_LOG": "log group 1",
}
_WAY_OUT = (
    "Install its modules, or use the kernel of Debian, Ubuntu or Fedora: on a Mac, replace Docker"
    " Desktop by Colima (`colima start`) or by `podman machine init --rootful --now`."
)


def main(argv: Sequence[str]) -> int:
    """Returns the exit status: 0 it can, 1 it cannot, 2 the test was not possible."""
    parser = argparse.ArgumentParser("python -m weave_router.kernel_check", description=__doc__)
    parser.add_argument("--no-policies", action="store_true", help="for a node without npc")
    further = {} if parser.parse_args(argv).no_policies else OF_POLICIES
    try:
        found = requirements.lacking(features.NEEDED | further)
    except OSError as error:
        needs = "libnftables, and root or a privileged container"
        sys.stderr.write(f"The test of the kernel needs {needs}: {error}.\n")
        return 2
    if missing := ", ".join(each for each in found if each != requirements.CONNTRACK_NETLINK):
        kernel = f"this kernel ({os.uname().release})"
        sys.stderr.write(f"weave-net cannot run on {kernel}, which lacks {missing}. {_WAY_OUT}\n")
    return int(bool(missing))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
