"""Sizes of socket buffers."""

from __future__ import annotations

import socket

# asm-generic/socket.h: SO_SNDBUFFORCE, SO_RCVBUFFORCE.
_FORCED = {socket.SO_SNDBUF: 32, socket.SO_RCVBUF: 33}


def set_buffer(of: socket.socket, option: int, size_bytes: int) -> None:
    """Sets SO_SNDBUF or SO_RCVBUF. The host's limit applies only without CAP_NET_ADMIN for the
    whole machine, for example in a user namespace."""
    try:
        of.setsockopt(socket.SOL_SOCKET, _FORCED[option], size_bytes)
    except PermissionError:
        of.setsockopt(socket.SOL_SOCKET, option, size_bytes)
