"""Keeps the peers from changing the machine, and checks that they have not.

The network of a lab has no way out. Its nodes, however, may write to the machine's files, sysctls
and cgroups, and Calico does that by default.
"""

from __future__ import annotations

import contextlib
import os
import platform
import stat
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from bench.plugin import BenchError
from weave_lab import Node
from weave_lab.command import check

# Felix runs modprobe.
WITHOUT_MODULES = ("setpriv", "--bounding-set=-sys_module", "--inh-caps=-sys_module", "--")
# `bind` limits each remount to the node's own view. /run and /var/lib are the node's already, and
# nginx writes to the temporary folder.
_CONFINE = """
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
mount -t tmpfs -o ro none /sys/fs/cgroup
mount -t bpf none /sys/fs/bpf
mount -o remount,bind,ro /sys
mount -t tmpfs none /var/log
mount --bind "$1" "$1"
mount -o remount,bind,ro /
"""
_SYSCTLS = "kernel", "net/core", "net/netfilter"
# The kernel changes these by itself.
_VOLATILE = "ns_last_pid", "perf_event_max_sample_rate"


def confine(node: Node) -> None:
    """Lets the node write only to its own files, network settings and bpffs."""
    check([*node.enter(), "sh", "-ec", _CONFINE, "confine", tempfile.gettempdir()])


@contextlib.contextmanager
def unchanged() -> Iterator[None]:
    """Raises BenchError if the block changes the machine's settings.

    It must not list eBPF maps: the kernel can keep a program array for ever if bpftool opens it
    while it is being freed.
    """
    before = _state()
    try:
        yield
    finally:
        if found := differences(before, _state()):
            raise BenchError(f"the machine has changed during the run: {'; '.join(found)}")


def differences(before: Mapping[str, str], after: Mapping[str, str]) -> list[str]:
    """A new name is none, because a module that the kernel loads brings its sysctls."""
    return [
        f"{name} was {value!r} and is {after.get(name)!r}"
        for name, value in before.items()
        if after.get(name) != value
    ]


def description() -> str:
    """Processor, kernel and load."""
    lines = (line.partition(":") for line in Path("/proc/cpuinfo").read_text().splitlines())
    models = [value.strip() for name, _, value in lines if name.strip() == "model name"]
    return (
        f"{len(os.sched_getaffinity(0))} cores of {models[0] if models else platform.machine()},"
        f" Linux {platform.release()}, load {os.getloadavg()[0]:.1f} before the run"
    )


def _state() -> dict[str, str]:
    found = {}
    for path in (each for top in _SYSCTLS for each in Path("/proc/sys", top).rglob("*")):
        # Some cannot be read.
        with contextlib.suppress(OSError):
            if path.stat().st_mode & stat.S_IWUSR and path.name not in _VOLATILE:
                found[str(path)] = path.read_text().strip()
    for mount in map(str.split, Path("/proc/mounts").read_text().splitlines()):
        if mount[2] == "cgroup2":
            found[f"the programs of {mount[1]}"] = check(["bpftool", "cgroup", "show", mount[1]])
    return found
