"""Where no UDP passes, a connection between pods outlasts the restart of an agent."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.debian_kernel.underlay import count, kinds
from tests.kernel.namespaces import Netns
from tests.lab.encryption.encrypted_lab import PATIENCE_S, start, wire
from tests.lab.encryption.only_tcp import only_tcp, wait_for_tcp
from weave_lab.pods import Pod
from weave_lab.services import ALL

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2 * PATIENCE_S)]


def tcp_socket(pod: Pod) -> socket.socket:
    inside = Netns(f"../../proc/{pod.node.holder.pid}/root{pod.record.sandbox.netns}")
    made = inside.call(socket.socket)
    made.settimeout(PATIENCE_S)
    return made


@contextmanager
def connected(client: Pod, server: Pod) -> Iterator[tuple[socket.socket, socket.socket]]:
    with tcp_socket(server) as listener, tcp_socket(client) as near:
        listener.listen()
        near.connect((server.address, listener.getsockname()[1]))
        with listener.accept()[0] as far:
            far.settimeout(PATIENCE_S)
            yield near, far


def test_connection_of_pods_outlasts_restarts_on_a_tcp_path() -> None:
    with (
        only_tcp("t-tcp-restart") as lab,
        connected(*(node.pod("a") for node in lab.nodes())) as (near, far),
    ):
        for node, services in ((n, each) for n in lab.nodes() for each in ("gossip", ALL)):
            node.stop(services)
            near.sendall(b"?")
            start(node)

            far.sendall(far.recv(1))
            assert near.recv(1) == b"?"
            wait_for_tcp(lab)

        assert count(wire(lab), "clear") == 0, kinds(wire(lab))
