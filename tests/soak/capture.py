"""Looks for plaintext of pods between the nodes, in two independent ways: a tap reads the payload
of each frame, and nftables counts each packet that is not of a known harmless kind."""

import socket
import struct
import threading
from collections import Counter
from contextlib import contextmanager, suppress

from tests.debian_kernel import underlay
from tests.soak.traffic import MARK

_ALL_PROTOCOLS, _SO_RCVBUFFORCE = socket.htons(3), 33
_SOL_PACKET, _PACKET_STATISTICS, _PACKET_IGNORE_OUTGOING = 263, 6, 23


@contextmanager
def capturing(wire):
    """`wire` is the namespace that all packets between the nodes pass."""
    with (
        underlay.counted(wire),
        wire.call(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, _ALL_PROTOCOLS)) as tap,
    ):
        capture = Capture(wire, tap)
        capture.reader.start()
        try:
            yield capture
        finally:
            capture.stopped.set()
            capture.reader.join()


class Capture:
    def __init__(self, wire, tap):
        tap.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 64 << 20)
        # Each frame enters the bridge at one port.
        tap.setsockopt(_SOL_PACKET, _PACKET_IGNORE_OUTGOING, 1)
        tap.settimeout(0.5)
        self.counts = Counter()
        self.readable = []
        self.stopped = threading.Event()
        self.reader = threading.Thread(target=self._read)
        self._wire, self._tap = wire, tap

    def check(self):
        """Fails if plaintext has passed, or if the tap could have missed it."""
        assert not self.readable, f"plaintext: {self.readable[:3]}"
        assert not underlay.count(self._wire, "clear"), f"plaintext: {underlay.kinds(self._wire)}"
        _, lost = struct.unpack("II", self._tap.getsockopt(_SOL_PACKET, _PACKET_STATISTICS, 8))
        assert self.reader.is_alive()
        assert not lost, f"the tap has lost {lost} frames"
        self.counts["WireGuard packets between nodes"] = underlay.count(self._wire, "encrypted")

    def _read(self):
        while not self.stopped.is_set():
            with suppress(TimeoutError):
                frame = self._tap.recv(1 << 17)
                self.counts["captured frames"] += 1
                if MARK in frame and len(self.readable) < 100:
                    self.readable.append(frame.hex())
