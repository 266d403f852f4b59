"""When a benchmark fails, and how the wire of `make bench-sleeve` loses frames."""

from __future__ import annotations

import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from bench import throughput
from bench.figures import Row, exit_status, markdown
from bench.lossy_wire import copy_frames
from bench.sleeve import despite_stalls


@pytest.mark.parametrize(("figure", "is_at_least"), [(0.5, True), (2, False)])
def test_regression_fails_only_with_check(figure: float, is_at_least: bool) -> None:
    worse, better = ([Row("TCP", "", "", each, 1, is_at_least)] for each in (figure, 1 / figure))

    assert exit_status(worse, check=False) == exit_status(better, check=True) == 0
    assert exit_status(worse, check=True) == 1
    assert "missed" in markdown(worse, check=True)
    assert "missed" not in markdown(worse, check=False)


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

    assert (row.ours, exit_status([row], check=False)) == ("not measured", 2)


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
