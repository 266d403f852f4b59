"""The rows of `make bench-sleeve` judge the goals, and its wire loses frames."""

from __future__ import annotations

import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from bench import throughput
from bench.figures import Row
from bench.lossy_wire import copy_frames
from bench.sleeve import despite_stalls, round_trip


@pytest.mark.parametrize(("ours_us", "clear_us", "verdict"), [(341, 90, "missed"), (140, 4, "met")])
def test_round_trip_is_judged_by_its_time(ours_us: int, clear_us: int, verdict: str) -> None:
    assert round_trip([ours_us / 1e6], [clear_us / 1e6]).verdict == verdict


def stalling(name: str) -> list[Row]:
    """A burst to a receiver that reads nothing."""
    client, server = socket.socketpair()
    command, pipe = ["cat"], subprocess.PIPE
    with client, server, subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as receiver:
        try:
            throughput._rate(throughput._Ends(client, server, name, 0.05), receiver, 64 << 20)
        finally:
            receiver.communicate()
    return []


def test_stall_of_wireguard_go_ends_only_its_row() -> None:
    (row,) = despite_stalls(lambda: stalling("VXLAN inside wireguard-go"))

    assert (row.ours, row.verdict) == ("not measured", "missed")


def test_stall_of_sleeve_is_an_error() -> None:
    with pytest.raises(throughput.Stalled, match="weave-net"):
        despite_stalls(lambda: stalling("weave-net"))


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
