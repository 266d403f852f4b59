"""Finds out whether devices have programs. This needs no libbpf, which most nodes never load."""

from __future__ import annotations

import ctypes
import os
import socket
import struct

from weave_router.features.fast_path.kernel.library import EGRESS, INGRESS

# The number of the system call bpf(2).
_BPF = {"x86_64": 321, "aarch64": 280}
_PROG_QUERY = 16
# union bpf_attr for this command: device, direction, and after 16 bytes the number of programs.
_QUERY = struct.Struct("=II16xI36x")
_LIBC = ctypes.CDLL(None, use_errno=True)


def has_programs() -> bool:
    """Whether any device has a program, of the router or another one. A kernel before Linux 6.6 has
    none."""
    return any(
        _count(index, direction)
        for index, _ in socket.if_nameindex()
        for direction in (INGRESS, EGRESS)
    )


def _count(index: int, direction: int) -> int:
    number = _BPF.get(os.uname().machine)
    if number is None:
        # Only libbpf can tell.
        return 1
    query = ctypes.create_string_buffer(_QUERY.pack(index, direction, 0), _QUERY.size)
    if _LIBC.syscall(number, _PROG_QUERY, query, _QUERY.size) != 0:
        return 0
    return int(_QUERY.unpack(query.raw)[2])
