"""Listens to a group of the kernel's log of packets (linux/netfilter/nfnetlink_log.h)."""

from __future__ import annotations

import socket
import struct

from weave_netlink import wire
from weave_netlink.buffers import set_buffer
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkError
from weave_netlink.wire import Request

_SUBSYSTEM = 4
_PACKET, _CONFIG = _SUBSYSTEM << 8, _SUBSYSTEM << 8 | 1
_COMMAND, _MODE, _TIMEOUT, _THRESHOLD = 1, 2, 4, 5
_BIND, _COPY_PACKET = 1, 2
_PAYLOAD, _PREFIX = 9, 10
_BUFFER_BYTES = 4 << 20
_READ_BYTES = 1 << 17


class PacketLog:
    """Listens in the network namespace of the thread that created it. Never blocks."""

    def __init__(self, group: int, copied_bytes: int, gather_s: float) -> None:
        """The kernel gathers packets for `gather_s`. Without that, a copy is here before its packet
        goes on. Raises NetlinkError if another program already listens."""
        kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC
        self._socket = socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER)
        self._group = group
        try:
            set_buffer(self._socket, socket.SO_RCVBUF, _BUFFER_BYTES)
            self._socket.bind((0, 0))
            pace = (_TIMEOUT, round(gather_s * 100)) if gather_s else (_THRESHOLD, 1)
            # In one request, because packets can come as soon as the group is bound.
            self._configure(
                wire.u8(_COMMAND, _BIND)
                + wire.attribute(_MODE, struct.pack(">IBx", copied_bytes, _COPY_PACKET))
                + wire.attribute(pace[0], struct.pack(">I", pace[1]))
            )
        except BaseException:
            self._socket.close()
            raise
        self._socket.setblocking(False)

    def fileno(self) -> int:
        """The file descriptor, to wait for packets."""
        return self._socket.fileno()

    def close(self) -> None:
        """Closes the socket."""
        self._socket.close()

    def packets(self) -> list[tuple[str, bytes]]:
        """The next ones, each after the prefix of its rule. Raises OSError, with ENOBUFS if some
        were lost."""
        try:
            datagram = self._socket.recv(_READ_BYTES)
        except BlockingIOError:
            return []
        messages = (each for each in wire.split_messages(datagram) if each.kind == _PACKET)
        found = (wire.parse_attributes(each.payload, 4) for each in messages)
        return [(wire.read_text(e.get(_PREFIX, b"")), e.get(_PAYLOAD, b"")) for e in found]

    def _configure(self, attributes: bytes) -> None:
        payload = struct.pack(">BBH", 0, 0, self._group) + attributes
        request = Request(_CONFIG, 0, payload, f"NFLOG group {self._group}")
        self._socket.send(wire.frame(request, 1, wire.NLM_F_ACK))
        for message in wire.split_messages(self._socket.recv(_READ_BYTES)):
            if message.kind == wire.NLMSG_ERROR and (code := -wire.read_s32(message.payload)):
                raise NetlinkError(code, request.subject, "")
