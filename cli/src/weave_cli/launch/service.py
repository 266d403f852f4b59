"""Becomes one service, with the kept variables: `python -m weave_cli.launch.service NAME`.

An EnvironmentFile would not do: systemd rejects some characters, and then logs the value.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
import time
from pathlib import Path

from weave_cli.launch import settings
from weave_runtime import compiled
from weave_runtime.filesystem.host_files import FORWARDING_NOTE
from weave_runtime.lifecycle import systemd

# The services that have a socket, with its folder.
FOLDERS = {
    "gossip": "gossip",
    "ipam": "ipam",
    "router": "router",
    "cni-shim": "cni",
    "host": "host",
}
NAMES = (*FOLDERS, "http", "sleeve")
# -P: root must not import modules from the current directory.
PYTHON = (sys.executable, "-P", "-m")
COMMAND = (*PYTHON, "weave_cli.launch.service")
_PR_SET_PDEATHSIG = 1
_FORWARDING = Path("/proc/sys/net/ipv4/ip_forward")


def program(name: str) -> list[str]:
    """The command line of a service."""
    return [*PYTHON, "weave_cli.http" if name == "http" else f"weave_{name.replace('-', '_')}"]


def _become(name: str) -> None:
    # No service outlives a killed `weave launch --foreground`: nothing could stop it then.
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    if not settings.FILE.exists():
        # The defaults have no secret.
        sys.exit(f"{settings.FILE} is missing: run `weave launch` with all options")
    argv, environment = program(name), settings.environment(settings.load(), name)
    socket = Path(environment["WEAVE_SLEEVE_SOCKET"])
    socket.parent.mkdir(parents=True, exist_ok=True)
    if name == "router" and _FORWARDING.read_text().strip() == "0":
        note = Path("/run/weave", FORWARDING_NOTE)
        note.parent.mkdir(exist_ok=True)
        note.touch()
    # `host` reports its own start, for all services.
    if name != "host":
        systemd.notify(is_ready=True)
        environment.pop("NOTIFY_SOCKET", None)
    if name == "sleeve":
        # The router opens it only if the kernel has no WireGuard.
        while not socket.exists():
            time.sleep(0.5)
        argv += [str(socket), str(compiled.find("sleeve.so"))]
    os.execve(argv[0], argv, environment)  # noqa: S606


if __name__ == "__main__":
    _become(sys.argv[1])
