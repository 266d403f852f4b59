"""Finds pods without a network. An uninstall removed their interfaces, and an install
does not restore them."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import logging
import socket
import struct
from collections.abc import Callable
from pathlib import Path

from weave_router.kernel.pods.namespace import OpenedNamespace, run_inside
from weave_runtime.tasks.retried import Retried

# By then, an ADD in progress has succeeded or was undone.
PAUSE_S = 90.0
_MAX_NAMED = 3
_SIOCGIFFLAGS = 0x8913
_IFF_UP = 1

log = logging.getLogger(__name__)


async def warn_of_lone_pods(
    find: Callable[[], set[Path]] | None = None, pause_s: float = PAUSE_S
) -> None:
    """Logs one line about the sandboxes without a network, if they still
    have none after a pause."""
    find = find or find_lone_pods
    with Retried("look for sandboxes without a network").attempt():
        if not (before := await asyncio.to_thread(find)):
            return
        await asyncio.sleep(pause_s)
        if alone := sorted(before & await asyncio.to_thread(find)):
            some = ", ".join(map(str, alone[:_MAX_NAMED])) + (", ..." if alone[_MAX_NAMED:] else "")
            log.warning(
                "sandboxes without a network: %d (%s); restart pods that ran before this install",
                len(alone),
                some,
            )


def find_lone_pods(folder: Path = Path("/run/netns")) -> set[Path]:
    """Sandboxes where only the loopback device is up, as runtimes create them for a pod."""
    alone: set[Path] = set()
    try:
        paths = list(folder.iterdir())
    except OSError:
        return alone
    for path in paths:
        # The sandbox may end in the meantime, or the path may not be a sandbox.
        with contextlib.suppress(OSError), OpenedNamespace(str(path)) as namespace:
            if run_inside(namespace, _devices_up) == {"lo"}:
                alone.add(path)
    return alone


def _devices_up() -> set[str]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
        return {name for _, name in socket.if_nameindex() if _flags(probe, name) & _IFF_UP}


def _flags(probe: socket.socket, name: str) -> int:
    answer = fcntl.ioctl(probe, _SIOCGIFFLAGS, struct.pack("16s16x", name.encode()))
    return int(struct.unpack("16xH14x", answer)[0])
