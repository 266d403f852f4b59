"""Messages to systemd, as in sd_notify(3)."""

from __future__ import annotations

import contextlib
import os
import socket


def notify(*, is_ready: bool, status: str = "") -> None:
    """Tells the state of this unit. Does nothing unless systemd has asked for it."""
    if not (path := os.environ.get("NOTIFY_SOCKET")):
        return
    text = "READY=1\n" * is_ready + f"STATUS={' '.join(status.split())}"
    # systemd reads no messages during a daemon-reexec.
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as line:
        line.settimeout(5)
        line.sendto(text.encode(), "\0" + path[1:] if path[0] == "@" else path)
