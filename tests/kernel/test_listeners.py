"""The sockets of a node, on a kernel that cannot list one protocol."""

import socket

import pytest

from weave_router.kernel.netlink import listeners

pytestmark = pytest.mark.kernel


def test_tcp_sockets_are_listed_without_the_module_for_udp(monkeypatch):
    # No kernel has a module for this number.
    monkeypatch.setitem(listeners.PROTOCOLS, "UDP", 253)

    with socket.create_server(("127.0.0.1", 0)) as server:
        assert server.getsockname()[1] in {each.port for each in listeners.of_this_namespace()}
