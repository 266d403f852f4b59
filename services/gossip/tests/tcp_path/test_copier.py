"""The library that copies datagrams."""

from __future__ import annotations

import contextlib
import ctypes
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from services.gossip.tests.tcp_path.nodes import PATIENCE_S, connection, dialler, local_socket, tls
from tests.tiers import all_at_night
from weave_gossip.network.tcp_path.copier import Copier

COPIER = Path(__file__).parents[2] / "copier"


@pytest.mark.slow
@pytest.mark.parametrize("inputs", all_at_night([100_000, 1_000_000], each_push=[100_000]))
def test_framing_survives_any_input(inputs: int) -> None:
    """Any host with a link may send these bytes."""
    subprocess.run(["make", "-s", "-C", COPIER, "build/fuzz"], check=True)

    done = subprocess.run(
        [COPIER / "build" / "fuzz", "1", str(inputs)], capture_output=True, text=True, check=False
    )

    assert (done.returncode, done.stderr) == (0, "")


def test_other_work_does_not_stop_a_path() -> None:
    """Python handles a descriptor that can be read again at once, as when UDP is open."""
    near, far = connection()

    def receive() -> bytes:
        with dialler().wrap_socket(far) as secured:
            return secured.recv(100)

    with (
        near,
        far,
        socket.create_server(("127.0.0.1", 0)) as always_ready,
        socket.create_connection(always_ready.getsockname()),
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as wireguard,
        contextlib.closing(Copier()) as copier,
        ThreadPoolExecutor(1) as pool,
    ):
        wireguard.bind(("127.0.0.1", 0))
        with local_socket(wireguard.getsockname()) as local:
            copier.watch(always_ready.fileno())
            copier.add(near.fileno(), local.fileno(), b"", tls(is_dialler=False))
            wireguard.sendto(b"ping" * 8, local.getsockname())
            far.settimeout(PATIENCE_S)
            received = pool.submit(receive)

            while not received.done():
                copier.run(1.0)

            assert received.result()[2:] == b"ping" * 8
            copier.remove(near.fileno())


def test_queue_holds_what_the_path_carries_in_ten_milliseconds() -> None:
    library = ctypes.CDLL(str(COPIER / "build" / "copier.so"))
    queue, ticks = (ctypes.c_int64 * 4)(), iter(range(1, 2000))

    def limit_after(bytes_in_a_ms: int, *, is_full: bool) -> int:
        for _ in range(400):
            now = ctypes.c_int64(next(ticks) * 1_000_000)
            library.queue_sent(queue, ctypes.c_int64(bytes_in_a_ms), is_full, now)
        return int(queue[0])

    assert limit_after(500_000, is_full=False) == 5_000_000
    assert limit_after(100, is_full=False) == 5_000_000
    assert limit_after(5_000_000, is_full=False) == 8 << 20
    assert limit_after(100, is_full=True) == 1 << 20
