"""The library that copies datagrams."""

from __future__ import annotations

import contextlib
import socket
import subprocess
from pathlib import Path

import pytest

from services.gossip.tests.tcp_path.nodes import connection, local_socket
from weave_gossip.tcp_path.copier import Copier

COPIER = Path(__file__).parents[2] / "copier"


@pytest.mark.slow
def test_framing_survives_any_input() -> None:
    """Any host with a link may send these bytes."""
    subprocess.run(["make", "-s", "-C", COPIER, "build/fuzz"], check=True)

    done = subprocess.run(
        [COPIER / "build" / "fuzz", "1", "1000000"], capture_output=True, text=True, check=False
    )

    assert (done.returncode, done.stderr) == (0, "")


def test_other_work_does_not_stop_a_path() -> None:
    """Python handles a descriptor that can be read again at once, as when UDP is open."""
    near, far = connection()
    with (
        near,
        far,
        socket.create_server(("127.0.0.1", 0)) as always_ready,
        socket.create_connection(always_ready.getsockname()),
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as wireguard,
        contextlib.closing(Copier()) as copier,
    ):
        wireguard.bind(("127.0.0.1", 0))
        with local_socket(wireguard.getsockname()) as local:
            copier.watch(always_ready.fileno())
            copier.add(near.fileno(), local.fileno(), b"")
            wireguard.sendto(b"ping" * 8, local.getsockname())
            far.setblocking(False)

            for _ in range(10):
                copier.run(1.0)

            assert far.recv(100)[2:] == b"ping" * 8
            copier.remove(near.fileno())
