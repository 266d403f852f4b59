"""A process is killed while it works on packets. The next one passes them on."""

from __future__ import annotations

import itertools
import random
import struct
import subprocess
import time
from contextlib import closing
from multiprocessing.connection import wait
from pathlib import Path

import pytest

from services.sleeve.tests.library import PACKETS
from services.sleeve.tests.packets import Tcp, udp
from services.sleeve.tests.sleeves import Sleeve
from tests.waiting import wait_until

A, B = "10.32.0.1", "10.40.0.1"
KILLS = 30
# All sockets have room for this many packets.
BURST = 24
PAYLOAD = 1000
LOST_AFTER_S = 10


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["udp", "tcp"])
@pytest.mark.parametrize("victim", ["sender", "receiver"])
def test_kill_loses_no_packet(tmp_path: Path, library: Path, victim: str, protocol: str) -> None:
    """Packets may arrive twice. Those of TCP are divided and merged on their way."""
    source = random.Random(1)
    with (
        closing(Sleeve(tmp_path, library, "a", "10.32.0.0/16")) as a,
        closing(Sleeve(tmp_path, library, "b", "10.40.0.0/16")) as b,
    ):
        a.start([b.as_peer()])
        b.start([a.as_peer()])
        killed, other = (a, b) if victim == "sender" else (b, a)
        sent: set[bytes] = set()
        for _ in range(KILLS):
            # After this packet the process runs, and has a session.
            a.send(first := udp(A, B, source.randbytes(8)))
            while b.receive()[1] != first:
                pass
            payloads = [source.randbytes(PAYLOAD) for _ in range(BURST)]
            sent.update(payloads)

            send(a, protocol, payloads)
            time.sleep(source.uniform(0, 0.0002))
            killed.kill()
            killed.start([other.as_peer()])

            missing = set(payloads)
            while missing and wait([b.tun], LOST_AFTER_S):
                arrived = payloads_of(b.receive()[1])
                assert arrived <= sent
                missing -= arrived
            assert len(missing) == 0


def send(node: Sleeve, protocol: str, payloads: list[bytes]) -> None:
    if protocol == "tcp":
        offload = struct.pack("=BBHHHH", 1, 1, 52, PAYLOAD, 20, 16)
        node.send(Tcp(A, B, 1000, b"".join(payloads)).packet(), offload)
    else:
        packets = [udp(A, B, each) for each in payloads]
        for packet in packets:
            node.send(packet)


def payloads_of(packet: bytes) -> set[bytes]:
    starts = range(len(packet) % PAYLOAD, len(packet), PAYLOAD)
    return {packet[at : at + PAYLOAD] for at in starts}


def test_kill_loses_no_packet_that_waits_for_a_handshake(tmp_path: Path, library: Path) -> None:
    """The packets to the second peer stay while those to the first one leave."""
    with (
        closing(Sleeve(tmp_path, library, "a", "10.32.0.0/16")) as a,
        closing(Sleeve(tmp_path, library, "b", "10.40.0.0/16")) as b,
        closing(Sleeve(tmp_path, library, "c", "10.44.0.0/16")) as c,
    ):
        peers = [b.as_peer(), c.as_peer()]
        sent = {
            peer: [udp(A, address, b"x" * length) for length in range(BURST)]
            for peer, address in ((b, B), (c, "10.44.0.1"))
        }
        a.start(peers)
        for packet in itertools.chain(*zip(*sent.values(), strict=True)):
            a.send(packet)
        wait_until(lambda: not a.has_unread())

        for peer, packets in sent.items():
            a.kill()
            peer.start([a.as_peer()])
            a.start(peers)

            missing = set(packets)
            while missing:
                _, packet = peer.receive()
                assert packet in packets
                missing.discard(packet)


@pytest.mark.slow
def test_next_process_takes_only_whole_and_recent_packets() -> None:
    subprocess.run(["make", "-s", "-C", PACKETS, "build/restarts"], check=True)

    done = subprocess.run([PACKETS / "build/restarts"], capture_output=True, text=True, check=False)

    assert (done.returncode, done.stderr) == (0, "")
