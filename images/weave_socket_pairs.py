# ruff: noqa: INP001
"""Lets asyncio run where AppArmor refuses Unix sockets. Each Python of the image calls `install`.

From Linux 6.17, the default profile of older container runtimes can refuse them. Our Jobs, the web
UI and the test pod need only the pair of sockets that wakes an event loop. With a pair on the
loopback address they keep that profile, and their level of Pod Security.
"""

from __future__ import annotations

import socket

_unix_pair = socket.socketpair
_LOOPBACK = "127.0.0.1"


def _pair(*arguments: int, **named: int) -> tuple[socket.socket, socket.socket]:
    try:
        return _unix_pair(*arguments, **named)
    except PermissionError:
        if arguments or named:
            raise
    with socket.create_server((_LOOPBACK, 0)) as listener:
        near = socket.create_connection(listener.getsockname())
        near.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while True:
            far, client = listener.accept()
            # Another process of the node may have connected first.
            if client == near.getsockname():
                far.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                return near, far
            far.close()


def install() -> None:
    """Replaces `socket.socketpair`."""
    # mypy refuses a signature other than the original one.
    socket.socketpair = _pair  # type: ignore[assignment]
