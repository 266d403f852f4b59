"""The rows of `make bench-sleeve` judge the goals, and its wire loses frames."""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from bench.lossy_wire import copy_frames
from bench.sleeve import round_trip


@pytest.mark.parametrize(("ours_us", "clear_us", "verdict"), [(341, 90, "missed"), (140, 4, "met")])
def test_round_trip_is_judged_by_its_time(ours_us: int, clear_us: int, verdict: str) -> None:
    assert round_trip([ours_us / 1e6], [clear_us / 1e6]).verdict == verdict


def test_wire_loses_its_share_of_frames_and_keeps_the_order() -> None:
    (sender, near), (far, receiver), (stop, end) = (
        socket.socketpair(type=socket.SOCK_SEQPACKET) for _ in range(3)
    )
    with sender, near, far, receiver, end, ThreadPoolExecutor(1) as pool, stop:
        near.setblocking(False)
        receiver.settimeout(30)
        pool.submit(copy_frames, near.fileno(), far.fileno(), end.fileno(), 0.001, 0.25)

        for number in range(120):
            sender.send(bytes([number]))
        arrived = list(iter(lambda: min(100, receiver.recv(1)[0]), 100))

    assert arrived == sorted(set(arrived))
    assert 65 <= len(arrived) <= 85
