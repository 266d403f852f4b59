"""Finds out whether iptables-legacy (not its nftables successor) drops forwarded packets.

nftables does not show these rules. The router only reads them: the interface replaces whole tables,
which would race with other programs. The layouts are those of linux/netfilter_ipv4/ip_tables.h.
"""

from __future__ import annotations

import ctypes
import socket
import struct
from pathlib import Path

_TABLES_IN_USE = Path("/proc/thread-self/net/ip_tables_names")
_FILTER = "filter"
_SO_GET_INFO = 64
_SO_GET_ENTRIES = 65
# Name, valid hooks, first entry of each hook, policy entry of each hook, number of entries, size.
_INFO = struct.Struct("=32sI5I5III")
# Name and size, padded to the start of the entries.
_ENTRIES_HEAD = struct.Struct("=32sI4x")
_FORWARD_HOOK = 2
_TARGET_OFFSET = struct.Struct("=H")
_TARGET_OFFSET_AT = 88
# A standard target has its size, name and revision, then the verdict. Dropping is -NF_DROP - 1.
_VERDICT = struct.Struct("=i")
_VERDICT_AT = 32
_DROP = -1

_LIBC = ctypes.CDLL(None, use_errno=True)


def drop_forwarded() -> bool:
    """Whether FORWARD of iptables-legacy drops packets that no rule matches."""
    try:
        if _FILTER not in _TABLES_IN_USE.read_text().split():
            return False
    except OSError:
        return False
    entries, policy = read(_FILTER)
    if not entries:
        return False
    (target,) = _TARGET_OFFSET.unpack_from(entries, policy + _TARGET_OFFSET_AT)
    (verdict,) = _VERDICT.unpack_from(entries, policy + target + _VERDICT_AT)
    return bool(verdict == _DROP)


def read(name: str) -> tuple[bytes, int]:
    """The entries of a table, and the place of FORWARD's policy in them. Empty: the kernel refuses.

    The kernel creates a table that was not in use.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        fd = any_socket.fileno()
        info = _get(fd, _SO_GET_INFO, name.encode().ljust(_INFO.size, b"\0"))
        if info is None:
            return b"", 0
        fields = _INFO.unpack(info)
        policy, size = fields[7 + _FORWARD_HOOK], fields[-1]
        head = _ENTRIES_HEAD.pack(name.encode(), size)
        table = _get(fd, _SO_GET_ENTRIES, head.ljust(_ENTRIES_HEAD.size + size, b"\0"))
    return (table or b"")[_ENTRIES_HEAD.size :], policy


def _get(fd: int, option: int, request: bytes) -> bytes | None:
    """getsockopt with a request as input, which Python's version lacks.
    None: the kernel refuses."""
    buffer = ctypes.create_string_buffer(request, len(request))
    length = ctypes.c_uint32(len(request))
    status = _LIBC.getsockopt(fd, socket.IPPROTO_IP, option, buffer, ctypes.byref(length))
    return bytes(buffer.raw) if status == 0 else None
