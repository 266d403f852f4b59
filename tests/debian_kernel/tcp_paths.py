"""A TCP path between two nodes of a cluster without services. It does the work of gossip."""

from __future__ import annotations

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial

from services.gossip.tests.tcp_path.nodes import local_socket, tls
from tests.debian_kernel.encrypted_nodes import arrange
from tests.debian_kernel.pings import PATIENCE_S
from tests.kernel.cluster import Node
from weave_gossip.network.tcp_path.orders import Event, Order, Report, read_event, write_order
from weave_model.prefix import Family, format_address
from weave_router.core.planner.underlay_search import SILENCE_S, TcpPath
from weave_router.core.planner.wireguard import Tunnel
from weave_router.core.rules.closed_ports import MESH_PORT, wireguard_port

_MOST_TURNS = 10
_WIREGUARD = "127.0.0.1", wireguard_port(0)


@contextmanager
def tcp_path(near: Node, far: Node) -> Iterator[int]:
    """Gives the port of the loopback device where the path of the first node begins."""
    with ExitStack() as stack:
        ends = [(node, stack.enter_context(tcp)) for node, tcp in _connect(near, far)]
        ports, processes = [], []
        for node, tcp in ends:
            local = stack.enter_context(node.netns.call(partial(local_socket, _WIREGUARD)))
            ports.append(local.getsockname()[1])
            ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            command = node.netns.command(sys.executable, "-m", "weave_gossip.network.tcp_path")
            with theirs:
                process = subprocess.Popen(command, stdin=theirs.fileno())
            stack.callback(process.wait, PATIENCE_S)
            # The process exits when its input does.
            processes.append(stack.enter_context(ours))
            order = Order(1, tls=tls(is_dialler=node is near))
            write_order(ours, order, tcp.fileno(), local.fileno())
        assert [read_event(each) for each in processes] == [Report(1, Event.OPENED)] * 2
        yield ports[0]


def take_tcp(node: Node, tunnel: Tunnel, port: int) -> None:
    """What the router does when the other node answers on no UDP port."""
    silent = replace(tunnel, is_silent=True, tcp=TcpPath(port))
    # It tries the ports of UDP first. A late answer to an earlier message makes it begin again.
    turns = (arrange(node, [silent], after_s=turn * (SILENCE_S + 1)) for turn in range(_MOST_TURNS))
    assert any(found.by_tcp for found in turns)


def leave_tcp(node: Node, tunnel: Tunnel) -> None:
    """What the router does when UDP is open."""
    assert not arrange(node, [replace(tunnel, tcp=TcpPath(0, is_udp_open=True))]).by_tcp


def _connect(near: Node, far: Node) -> Iterator[tuple[Node, socket.socket]]:
    underlay = far.peer.underlay[0]
    family = socket.AF_INET if underlay.family is Family.IPV4 else socket.AF_INET6
    place = format_address(underlay.family, underlay.address), MESH_PORT
    with far.netns.call(lambda: socket.create_server(place, family=family)) as server:
        yield near, near.netns.call(lambda: socket.create_connection(place, PATIENCE_S))
        yield far, server.accept()[0]
