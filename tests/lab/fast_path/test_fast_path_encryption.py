"""No outer lease outlives the switch to encryption."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.debian_kernel.underlay import captured
from tests.lab.encryption.encrypted_lab import (
    PATIENCE_S,
    encrypted_lab,
    is_encrypted,
    router_of,
    wait,
    wire,
)
from tests.lab.encryption.test_encrypted_cluster import SECRET
from tests.lab.encryption.test_mixed_encryption import MARKER, OFF
from tests.lab.fast_path.test_fast_path import ON, SOON_S
from tests.lab.spaces import datagrams
from tests.waiting import wait_until
from weave.router.v1 import router_pb2

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(PATIENCE_S)]

PORT = 7000


def wrapped(node):
    with router_of(node) as router:
        return router.GetStatus(router_pb2.GetStatusRequest()).fast_path.wrapped


def test_no_packet_is_readable_once_the_node_reports_encryption():
    with encrypted_lab("t-fast-encrypts", SECRET, variables=OFF | ON) as lab:
        n1, n2 = lab.nodes()
        ends = threading.Event()
        with (
            datagrams(n1.pod("a"), socket.AF_INET, PORT) as near,
            datagrams(n2.pod("a"), socket.AF_INET, PORT) as far,
            ThreadPoolExecutor(1) as thread,
        ):

            def renew_leases():
                while not ends.wait(0.002):
                    near.sendto(b"early", far.getsockname())
                    far.recv(100)

            renewing = thread.submit(renew_leases)
            try:
                wait_until(lambda: wrapped(n1) > 0, SOON_S)
                n1.exec(["weave", "encryption", "set", "on"]).check_returncode()
                wait(lab, lambda status: is_encrypted(status) and not status.sends_clear)
            finally:
                ends.set()
            with captured(wire(lab)) as frames:
                renewing.result()
                near.sendto(MARKER, far.getsockname())
                assert far.recv(100) == MARKER

        assert frames
        assert not any(MARKER in frame for frame in frames)
