"""A stream of datagrams at a fixed rate, like that of a video sender."""

from __future__ import annotations

import contextlib
import socket
import time

# The largest payload on an Ethernet. It is two fragments in a pod.
SIZE = 1472
# 100 Mbit/s
RATE = 8500
_BATCH = 85
# asm-generic/socket.h
_SO_RCVBUFFORCE = 33


def lost(sender, target, receiver, seconds, *, size=SIZE, rate=RATE):
    """Sends datagrams for this time, or longer on a busy machine. Returns how many are missing."""
    receiver.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 64 << 20)
    receiver.setblocking(False)
    missing, datagram, due = 0, bytes(size), time.monotonic()
    for _ in range(int(seconds * rate / _BATCH)):
        for _ in range(_BATCH):
            sender.sendto(datagram, target)
        missing += _BATCH - _take(receiver, size)
        # After a pause it does not catch up, which would be a faster stream.
        due = max(due + _BATCH / rate, time.monotonic())
        time.sleep(max(0, due - time.monotonic()))
    deadline = time.monotonic() + 1
    while missing and time.monotonic() < deadline:
        time.sleep(0.01)
        missing -= _take(receiver, size)
    return missing


def _take(receiver, size):
    count = 0
    with contextlib.suppress(BlockingIOError):
        while True:
            count += len(receiver.recv(1 << 16)) == size
    return count
