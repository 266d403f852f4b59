"""A wire that delays and loses frames, for kernels without netem.

`lossy_wire.py BRIDGE PORT DELAY_S LOSS` puts two TAP devices between a bridge and one of its ports.
It copies frames between them until standard input ends. DELAY_S and LOSS (0 to 1) apply to each
direction. TAP devices without offloads get single frames, so each one is lost by itself.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import random
import struct
import subprocess
import sys
import time
from collections import deque
from collections.abc import Iterator, Sequence
from multiprocessing.connection import wait

_SET_DEVICE = 0x400454CA
_TAP_WITHOUT_HEADER = 0x1002
_LONGEST_FRAME = 2048
_MOST_READS = 64


@contextlib.contextmanager
def lossy(
    enter: Sequence[str], bridge: str, port: str, delay_s: float, loss: float
) -> Iterator[None]:
    """Such a wire during the block. `enter`: the command that leads to the bridge's namespace."""
    command = [*enter, sys.executable, __file__, bridge, port, str(delay_s), str(loss)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as wire:
        if not (wire.stdout and wire.stdout.readline()):
            raise OSError(f"no wire could be put between {bridge} and {port}")
        yield


def copy_frames(near: int, far: int, end: int, delay_s: float, loss: float) -> None:
    """Returns when the descriptor `end` can be read. The other two must not block."""
    draw = random.Random(1).random
    on_the_way: deque[tuple[float, int, bytes]] = deque()
    while True:
        wait_s = max(0.0, on_the_way[0][0] - time.monotonic()) if on_the_way else None
        ready = wait([near, far, end], wait_s)
        if end in ready:
            return
        for source in {near, far}.intersection(ready):
            due, target = time.monotonic() + delay_s, far if source == near else near
            with contextlib.suppress(BlockingIOError):
                for _ in range(_MOST_READS):
                    frame = os.read(source, _LONGEST_FRAME)
                    if draw() >= loss:
                        on_the_way.append((due, target, frame))
        now = time.monotonic()
        while on_the_way and on_the_way[0][0] <= now:
            _, target, frame = on_the_way.popleft()
            os.write(target, frame)


def main(bridge: str, port: str, delay_s: str, loss: str) -> None:
    """Prints a line when the wire is there."""
    near, far = _tap("lossy-near"), _tap("lossy-far")
    _ip("link add lossy up type bridge forward_delay 0 mcast_snooping 0")
    try:
        _ip(f"link set lossy-near master {bridge} up")
        _ip("link set lossy-far master lossy up")
        _ip(f"link set {port} master lossy")
        print(flush=True)
        copy_frames(near, far, sys.stdin.fileno(), float(delay_s), float(loss))
    finally:
        _ip(f"link set {port} master {bridge}")
        _ip("link del lossy")


def _tap(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, _SET_DEVICE, struct.pack("16sH22x", name.encode(), _TAP_WITHOUT_HEADER))
    return device


def _ip(command: str) -> None:
    subprocess.run(["ip", *command.split()], check=True, timeout=30)


if __name__ == "__main__":
    main(*sys.argv[1:])
