"""The network namespace of a test cluster and its clients. It has no way out.

    python -m tests.k8s.enclosure COMMAND...      runs a command in it

The cluster's addresses may belong to real machines. A client outside of the namespace would reach
those, and so would one on the host after a teardown. Inside, such a call fails at once. So
everything that a test downloads must be there before: `python -m tests.k8s.downloads`.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

from pyroute2 import netns

from weave_lab import syscalls

# The namespace has this name while a cluster is up. Otherwise only its processes keep it.
PATH = Path("/run/netns/wk-host")
# The names of the bridge and of the links to the nodes begin with this.
LINKS = "wk"


class NotEnclosed(Exception):
    """This process can reach other machines."""


def enter():
    """Moves this process to the namespace of the running cluster, or to a new one.

    Threads that run already stay outside, so a program calls this first.
    """
    if PATH.exists():
        netns.setns(str(PATH), flags=0)
    else:
        syscalls.unshare(syscalls.CLONE_NEWNET)
        _ip("link", "set", "lo", "up")
        # A new namespace inherits this setting from the host.
        Path("/proc/sys/net/ipv4/ip_forward").write_text("0")


def require():
    """Raises NotEnclosed if a route of this process leads anywhere but to the cluster."""
    routes = json.loads(_ip("-json", "route", "show", "table", "all"))
    used = {route.get("dev", "lo") for route in routes} - {"lo"}
    if devices := sorted(name for name in used if not name.startswith(LINKS)):
        raise NotEnclosed(
            f"calls to a test cluster could leave this machine through {', '.join(devices)}; "
            "use `make e2e`, or put `python -m tests.k8s.enclosure` before this command"
        )


def publish():
    """Names the namespace of this process, so that later clients can enter it."""
    _ip("netns", "attach", PATH.name, str(os.getpid()))


def _ip(*words):
    return subprocess.check_output(["ip", *words], text=True)


if __name__ == "__main__":
    if not sys.argv[1:]:
        sys.exit(__doc__)
    enter()
    os.execvp(sys.argv[1], sys.argv[1:])
