"""Two processes carry packets between their devices, without any privilege."""

from __future__ import annotations

import contextlib
import os
import resource
import signal
import socket
import struct
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from services.sleeve.tests.packets import Tcp, is_intact, udp
from services.sleeve.tests.sleeves import PATIENCE_S, Sleeve
from tests.waiting import wait_until

A, B = "10.32.0.1", "10.40.0.1"
A6, B6 = "fd00:1::1", "fd00:2::1"


@pytest.fixture
def ends(tmp_path: Path, library: Path) -> Iterator[tuple[Sleeve, Sleeve]]:
    made = (
        Sleeve(tmp_path, library, "a", "10.32.0.0/16"),
        Sleeve(tmp_path, library, "b", "10.40.0.0/16"),
    )
    made[0].start([made[1].as_peer()])
    made[1].start([made[0].as_peer()])
    yield made
    for end in made:
        end.close()


def test_packets_pass_in_both_directions(ends: tuple[Sleeve, Sleeve]) -> None:
    a, b = ends
    there, back = udp(A, B, b"there"), udp(B, A, b"back")

    a.send(there)
    assert b.receive()[1] == there
    b.send(back)
    assert a.receive()[1] == back


def test_packet_without_checksum_gets_one(ends: tuple[Sleeve, Sleeve]) -> None:
    a, b = ends
    whole = udp(A, B, b"there")
    pseudo = sum(struct.unpack(">6H", whole[12:20] + struct.pack(">HH", 17, 13)))
    pseudo = (pseudo & 0xFFFF) + (pseudo >> 16)
    partial = whole[:26] + pseudo.to_bytes(2, "big") + whole[28:]

    a.send(partial, struct.pack("=BBHHHH", 1, 0, 0, 0, 20, 6))

    assert b.receive()[1] == whole


def test_long_packet_of_tcp_is_divided_and_merged(ends: tuple[Sleeve, Sleeve]) -> None:
    """The frames that arrive have the same bytes in the same order."""
    a, b = ends
    content = bytes(i * i % 251 for i in range(60_000))
    whole = Tcp(A, B, 1000, content, flags=0x18).packet()

    a.send(whole, struct.pack("=BBHHHH", 1, 1, 52, 1368, 20, 16))

    arrived, sequence = b"", 1000
    while len(arrived) < len(content):
        offload, packet = b.receive()
        assert struct.unpack("!I", packet[24:28])[0] == sequence
        assert offload[1] in {0, 1}
        if not offload[1]:
            assert is_intact(packet)
        arrived += packet[52:]
        sequence += len(packet) - 52
    assert arrived == content


def test_packets_that_are_sent_together_stay_whole_and_in_order(
    ends: tuple[Sleeve, Sleeve],
) -> None:
    a, b = ends
    a.send(udp(A, B, b"opens the session"))
    b.receive()
    packets = [udp(A, B, bytes(number * 397 % 1300)) for number in range(60)]

    for packet in packets:
        a.send(packet)

    assert [b.receive()[1] for _ in packets] == packets


def test_packets_stay_in_order_while_a_second_thread_comes_and_goes(
    ends: tuple[Sleeve, Sleeve],
) -> None:
    """The process finds many packets in both directions at once. Then all its threads sleep."""
    a, b = ends
    assert b.process is not None
    tasks = Path(f"/proc/{b.process.pid}/task")
    there = [udp(A, B, bytes([number]) * 1200) for number in range(40)]
    back = [udp(B, A, bytes([number]) * 1200) for number in range(40)]
    a.send(there[0])
    b.receive()
    # Until this end uses the session, its packets wait, and later ones may overtake them.
    b.send(back[0])
    a.receive()
    threads = len(states(tasks))

    for _ in range(3):
        b.process.send_signal(signal.SIGSTOP)
        wait_until(lambda: set(states(tasks)) == {"T"})
        for one, other in zip(there, back, strict=True):
            a.send(one)
            b.send(other)
        wait_until(lambda: not a.has_unread())
        b.process.send_signal(signal.SIGCONT)
        for packet in back:
            b.send(packet)

        assert [b.receive()[1] for _ in there] == there
        assert [a.receive()[1] for _ in back * 2] == back * 2
        wait_until(lambda: states(tasks) == ["S"] * threads)


def states(tasks: Path) -> list[str]:
    """The state of each thread. Empty if one has just ended."""
    try:
        return [(task / "stat").read_text().rpartition(") ")[2][0] for task in tasks.iterdir()]
    except OSError:
        return []


def test_all_packets_arrive_that_are_sent_during_the_handshake(ends: tuple[Sleeve, Sleeve]) -> None:
    """Later packets may overtake those that have waited."""
    a, b = ends
    packets = [udp(A, B, bytes([number])) for number in range(60)]

    for packet in packets:
        a.send(packet)

    assert sorted(b.receive()[1] for _ in packets) == sorted(packets)


def test_nothing_is_lost_while_the_process_is_dead(ends: tuple[Sleeve, Sleeve]) -> None:
    a, b = ends
    packets = [udp(A, B, str(number).encode()) for number in range(60)]
    a.send(packets[0])
    assert b.receive()[1] == packets[0]

    b.kill()
    for packet in packets[1:30]:
        a.send(packet)
    b.start([a.as_peer()])
    arrived = [b.receive()[1] for _ in packets[1:30]]
    if arrived[0] == packets[0]:
        # The process was killed before it had noted the delivery.
        arrived = [*arrived[1:], b.receive()[1]]
    a.kill()
    for packet in packets[30:]:
        a.send(packet)
    a.start([b.as_peer()])
    arrived += [b.receive()[1] for _ in packets[30:]]

    assert arrived == packets[1:]


@pytest.mark.slow
def test_process_keeps_the_descriptors_while_the_router_is_down(
    ends: tuple[Sleeve, Sleeve],
) -> None:
    a, b = ends
    a.send(udp(A, B, b"one"))
    b.receive()

    b.link.close()
    b.accept(b"running")

    a.send(udp(A, B, b"two"))
    assert b.receive()[1] == udp(A, B, b"two")


def test_process_stays_after_a_request_to_end_because_it_has_a_device(
    ends: tuple[Sleeve, Sleeve],
) -> None:
    a, b = ends
    a.send(udp(A, B, b"one"))
    b.receive()

    b.ask_to_end()
    b.link.close()
    b.accept(b"running")

    a.send(udp(A, B, b"there"))
    assert b.receive()[1] == udp(A, B, b"there")


def test_process_without_a_device_ends_when_asked(tmp_path: Path, library: Path) -> None:
    node = Sleeve(tmp_path, library, "a", "10.32.0.0/16")
    with contextlib.closing(node):
        node.start_idle()

        assert node.ask_to_end().wait(PATIENCE_S) == 0


def test_crash_leaves_no_keys_behind(ends: tuple[Sleeve, Sleeve]) -> None:
    """See the test with this name in libs/runtime."""
    process = ends[0].process

    assert process is not None
    assert resource.prlimit(process.pid, resource.RLIMIT_CORE)[0] == 1


def test_flood_of_junk_leaves_the_processor_to_others(ends: tuple[Sleeve, Sleeve]) -> None:
    """The datagrams follow each other as closely as those for which the loop does not sleep."""
    a, b = ends
    packet = udp(A, B, b"true")
    a.send(packet)
    assert b.receive()[1] == packet
    assert b.process is not None
    began_s, used_before_s = time.monotonic(), _processor_use(b.process.pid)

    with socket.socket(type=socket.SOCK_DGRAM) as attacker:
        for _ in range(10_000):
            attacker.sendto(b"\4\0\0\0" + bytes(60), ("127.0.0.1", b.port))
            pause_until = time.monotonic() + 50e-6
            while time.monotonic() < pause_until:
                pass

    used_s = _processor_use(b.process.pid) - used_before_s
    # Other programs make the flood longer, and so the share smaller.
    assert used_s < 0.3 * (time.monotonic() - began_s)


def _processor_use(pid: int) -> float:
    """The seconds that the threads of a process have run."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def test_foreign_source_is_dropped(ends: tuple[Sleeve, Sleeve]) -> None:
    a, b = ends

    a.send(udp("10.99.0.1", B, b"foreign"))
    a.send(udp(A, B, b"own"))

    assert b.receive()[1] == udp(A, B, b"own")
