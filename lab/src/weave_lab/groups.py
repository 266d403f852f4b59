"""Members and senders of multicast groups: sockets of this process inside pods."""

from __future__ import annotations

import contextlib
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Sequence
from typing import Protocol

from weave_lab.errors import LabError
from weave_netlink.buffers import set_buffer

PORT = 5000
BROADCAST = "255.255.255.255"
_HAND_OVER = """
import socket, sys
made, index = socket.socket(int(sys.argv[1]), socket.SOCK_DGRAM), socket.if_nametoindex("eth0")
socket.send_fds(socket.socket(fileno=0), [b"%d" % index], [made.fileno()])
"""


class Place(Protocol):
    """A pod or a node."""

    def enter(self) -> list[str]:
        """The command prefix that runs another command there."""


class GroupSocket(socket.socket):
    """A UDP socket for one group on `eth0`. It sends with the default TTL of 1."""

    def __init__(self, place: Place, group: str, port: int = PORT) -> None:
        family = socket.AF_INET6 if ":" in group else socket.AF_INET
        here, there = socket.socketpair()
        with here, there:
            command = [*place.enter(), sys.executable, "-S", "-c", _HAND_OVER, str(family.value)]
            subprocess.run(command, stdin=there.fileno(), check=True)
            index, descriptors, _, _ = socket.recv_fds(here, 16, 1)
        super().__init__(fileno=descriptors[0])
        self._index = struct.pack("i", int(index))
        # A link-local group of IPv6 needs the interface as its scope.
        self.target = (group, port, 0, int(index)) if ":" in group else (group, port)
        self.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        set_buffer(self, socket.SO_RCVBUF, 16 << 20)

    def subscribe(self) -> None:
        """Begins to receive."""
        self.bind(self.target)
        if self.target[0] != BROADCAST:
            self.join(self.target[0])

    def join(self, group: str) -> None:
        """Joins a group until the socket is closed."""
        raw = socket.inet_pton(self.family, group)
        if self.family == socket.AF_INET6:
            self.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_JOIN_GROUP, raw + self._index)
        else:
            request = raw + bytes(4) + self._index
            self.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, request)

    def say(self, datagram: bytes) -> None:
        """Sends to the group."""
        self.sendto(datagram, self.target)

    def heard(self) -> list[bytes]:
        """The datagrams that have arrived since the last call."""
        found = []
        with contextlib.suppress(BlockingIOError):
            while True:
                found.append(self.recv(1 << 16, socket.MSG_DONTWAIT))
        return found

    def collect(self, awaited: Sequence[bytes], timeout_s: float = 60.0) -> list[bytes]:
        """What has arrived when these are there or the time is over, without those of `reach`."""
        deadline, found = time.monotonic() + timeout_s, self.heard()
        while set(awaited) - set(found) and time.monotonic() < deadline:
            time.sleep(0.02)
            found += self.heard()
        return list(filter(None, found))

    def reach(self, members: Sequence[GroupSocket], timeout_s: float = 60.0) -> None:
        """Sends empty datagrams until each member has got one. Raises LabError."""
        deadline = time.monotonic() + timeout_s
        for member in members:
            member.heard()
        while members := [member for member in members if not member.heard()]:
            if time.monotonic() > deadline:
                raise LabError(f"{len(members)} members of {self.target[0]} receive nothing")
            self.say(b"")
            time.sleep(0.02)
