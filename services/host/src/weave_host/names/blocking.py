"""A socket filter that lets the kernel drop the datagrams of some IPv4 addresses."""

from __future__ import annotations

import ctypes
import socket
import struct
from collections.abc import Iterable

# linux/filter.h: a classic BPF instruction, and the three that are needed.
_INSTRUCTION = struct.Struct("HBBI")
_LOAD, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
# SKF_NET_OFF, and the place of the source in the IP header.
_SOURCE = 0xFFF00000 + 12
_SO_ATTACH_FILTER = 26


def block(udp: socket.socket, addresses: Iterable[str]) -> None:
    """Replaces the blocked addresses. Raises OSError, also for too many."""
    steps = [(_LOAD, 0, 0, _SOURCE)]
    for each in addresses:
        steps += [
            (_JUMP_IF_EQUAL, 0, 1, int.from_bytes(socket.inet_aton(each))),
            (_RETURN, 0, 0, 0),
        ]
    steps.append((_RETURN, 0, 0, 0xFFFFFFFF))
    code = ctypes.create_string_buffer(b"".join(_INSTRUCTION.pack(*step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    udp.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)
