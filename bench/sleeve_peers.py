"""What 1,000 peers cost the process for WireGuard in user space, on the real processor.

This is a part of `make bench-encryption ROWS=peers`. This process begins the handshakes of all
peers, and sleeve answers them. The figures are CPU times of all its threads.
"""

from __future__ import annotations

import os
import socket
import struct
import subprocess
import tempfile
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.figures import Row, ms
from bench.plugin import BenchError
from bench.processes import processor_s
from services.sleeve.tests.library import CIPHERS, LIBRARY, PACKETS
from services.sleeve.tests.sleeves import PATIENCE_S, Sleeve
from weave_model.prefix import Prefix
from weave_model.wireguard import WireGuardPeer, decode_state
from weave_sleeve.core.cookies import BUSY_FROM
from weave_sleeve.core.device import Device, PeerOptions
from weave_sleeve.core.effects import Effect, Open, Send

# Type, index of the session, and number of the packet.
_DATA_HEADER = struct.Struct("<IIQ")
_DATA = 4
# With more handshakes in a second, the process would ask for cookies.
_PAUSE_S = 1.25 / BUSY_FROM
_IDLE_S = 10


def rows(peers: int, rekey_s: float) -> list[Row]:
    """The CPU time for a handshake with each peer every `rekey_s`, and that without any packet.
    Raises BenchError or OSError."""
    subprocess.run(["make", "-s", "-C", PACKETS], check=True)
    with tempfile.TemporaryDirectory() as folder:
        node = Sleeve(Path(folder), LIBRARY, "node", "10.32.0.0/24")
        try:
            handshakes_s, idle = _measure(node, peers)
        finally:
            node.close()
    return [
        Row(
            f"sleeve: share of a core for a handshake with each peer every {rekey_s:g} s",
            f"{ms(handshakes_s / peers)} each",
            "",
            100 * handshakes_s / rekey_s,
            unit=" %",
        ),
        Row(
            f"sleeve: share of a core for the timers of {peers} idle peers",
            f"{ms(idle)} in a second",
            "",
            100 * idle,
            unit=" %",
        ),
    ]


def first_packet(effects: Sequence[Effect]) -> bytes:
    """The empty packet that confirms a session. `effects`: those of the answer to a handshake."""
    opened = next(effect for effect in effects if isinstance(effect, Open))
    header = _DATA_HEADER.pack(_DATA, opened.session.remote_index, 0)
    return header + CIPHERS.seal(opened.keys.sending, b"", b"")


def _measure(node: Sleeve, peers: int) -> tuple[float, float]:
    """The seconds for all handshakes, and the share of a core without them."""
    devices = [Device(CIPHERS, os.urandom(32), os.urandom, time.time()) for _ in range(peers)]
    blocks = (Prefix.parse(f"10.{40 + (n >> 8)}.{n & 255}.0/24") for n in range(peers))
    node.start([WireGuardPeer(d.key, (b,)) for d, b in zip(devices, blocks, strict=True)])
    assert node.process is not None
    pid = node.process.pid
    with (
        socket.socket(type=socket.SOCK_DGRAM) as udp,
        node.link.makefile("rb") as reports,
        ThreadPoolExecutor(1) as pool,
    ):
        udp.settimeout(PATIENCE_S)
        udp.connect(("127.0.0.1", node.port))
        reports.readline()
        reading = pool.submit(_wait_for_sessions, reports, peers)
        began, before_s = time.monotonic(), processor_s(pid)
        for device in devices:
            _shake_hands(udp, device, node.key)
            time.sleep(_PAUSE_S)
        reading.result()
        elapsed_s, after_s = time.monotonic() - began, processor_s(pid)
        time.sleep(_IDLE_S)
        idle = (processor_s(pid) - after_s) / _IDLE_S
    return after_s - before_s - idle * elapsed_s, idle


def _wait_for_sessions(reports: Iterable[bytes], peers: int) -> None:
    """Reads what the process tells its router."""
    with_session: set[bytes] = set()
    for line in reports:
        with_session |= {peer.key for peer in decode_state(line).peers if peer.handshake_at}
        if len(with_session) == peers:
            return
    raise BenchError(f"sleeve has reported only {len(with_session)} of {peers} sessions")


def _shake_hands(udp: socket.socket, device: Device, node_key: bytes) -> None:
    device.set_peers({node_key: PeerOptions()})
    udp.send(next(e.datagram for e in device.packet_waits(node_key, 0) if isinstance(e, Send)))
    # Keep-alive packets for the earlier peers come here, too.
    while (answer := udp.recv(256))[0] == _DATA:
        pass
    udp.send(first_packet(device.received(answer, b"", 0)))
