"""Echo requests by the clock, and the delay of each answer."""

from __future__ import annotations

import socket
import struct
import time
from multiprocessing.connection import wait

from tests.kernel.cluster import Pod

# Type, code, checksum, identifier, sequence number (RFC 792). The kernel writes the two before it.
_ECHO = struct.Struct("!BBHHH")
_REQUEST = 8
_LATE_S = 3.0
_SO_RCVBUFFORCE = 33


def delays(near: Pod, far: Pod, count: int, interval_s: float) -> list[float]:
    """Sends up to 65,536 requests over IPv4. Returns the delays of the answered ones in seconds."""
    near.netns.set_sysctl("net/ipv4/ping_group_range", "0 0")
    with near.netns.call(
        lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM, socket.IPPROTO_ICMP)
    ) as client:
        # Late answers come all at once.
        client.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 4 << 20)
        sent_at: list[float] = []
        answered: dict[int, float] = {}
        began = time.monotonic()
        for number in range(count):
            sent_at.append(time.monotonic())
            client.sendto(_ECHO.pack(_REQUEST, 0, 0, 0, number), (far.ip, 0))
            until = began + (number + 1) * interval_s + (_LATE_S if number + 1 == count else 0)
            while len(answered) < count and wait([client], max(0.0, until - time.monotonic())):
                which = _ECHO.unpack(client.recv(_ECHO.size))[-1]
                answered.setdefault(which, time.monotonic() - sent_at[which])
    return list(answered.values())
