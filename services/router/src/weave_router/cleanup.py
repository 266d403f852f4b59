"""Removes all of weave-net from the kernel after its services have ended.

    python -m weave_router.cleanup [PROC_SYS]

PROC_SYS is a writable mount of /proc/sys. The command needs no state, and can be repeated.
Exit status 1: something is left, and the output names it.
"""

from __future__ import annotations

import errno
import socket
import sys
from contextlib import closing
from pathlib import Path

from weave_model.footprint import FOOTPRINT
from weave_netlink.socket import NetlinkSocket
from weave_netlink.transactions import TransactionSocket
from weave_router.core import naming
from weave_router.core.changes.diff import Add
from weave_router.core.errors import KernelRefused
from weave_router.core.planner import switches
from weave_router.core.state import Sysctl
from weave_router.features.fast_path.kernel.removal import remove_all
from weave_router.kernel.firewall import objects
from weave_router.kernel.linux import LinuxKernel
from weave_router.kernel.sysctl import PROC_SYS

# The kernel has no nftables, so no router has run.
_NO_NFTABLES = (errno.EPROTONOSUPPORT, errno.EOPNOTSUPP, errno.EINVAL)
_BESIDE_WEAVE_NET = (
    "our devices, because those of Weave Net have the same names: give the --port that weave-net "
    "had beside it, or reboot this node"
)


def remove(proc_sys: Path) -> list[str]:
    """Returns what is left. Raises KernelRefused and OSError."""
    try:
        with TransactionSocket() as firewall:
            objects.chains(firewall)
    except OSError as error:
        if error.errno not in _NO_NFTABLES:
            raise
        return []
    with closing(LinuxKernel(proc_sys)) as kernel:
        # Weave Net has devices with the names of ours, but no such routes.
        is_foreign = FOOTPRINT.is_default and kernel.old_weave().devices
        if is_foreign and kernel.found(()).routes:
            return [_BESIDE_WEAVE_NET]
        left = [] if is_foreign else _remove_data_plane(kernel)
    with TransactionSocket() as firewall:
        tables = {(each.family, each.table) for each in objects.chains(firewall)}
        own = [each for each in tables if each[1].partition("-")[0] == "weave"]
        firewall.commit([request for each in own for request in objects.table_removal(*each)])
    return left


def _remove_data_plane(kernel: LinuxKernel) -> list[str]:
    with NetlinkSocket() as rtnetlink:
        had_fast_path = remove_all(rtnetlink) > 0
    found = kernel.found([*switches.REASSEMBLY_DEFAULTS, switches.LATE_RESETS])
    defaults = switches.given_back(found)
    if had_fast_path and Sysctl(switches.LATE_RESETS, "1") in found.sysctls:
        defaults.append(Sysctl(switches.LATE_RESETS, "0"))
    failed = kernel.apply([Add(each) for each in defaults])
    left = [f"{each.operation}: {each.reason}" for each in failed] + kernel.reset()
    for _, name in socket.if_nameindex():
        if naming.is_own_device(name) or name == naming.GROUPS_DEVICE:
            kernel.detach(name)
    return left


def main() -> int:
    """Returns the exit status."""
    try:
        left = remove(Path(sys.argv[1]) if sys.argv[1:] else PROC_SYS)
    except (KernelRefused, OSError) as error:
        left = [str(error)]
    sys.stdout.writelines(f"cannot remove: {each}\n" for each in left)
    return int(bool(left))


if __name__ == "__main__":
    sys.exit(main())
