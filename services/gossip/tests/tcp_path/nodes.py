"""A TCP path between two nodes on the loopback device."""

from __future__ import annotations

import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace

from services.gossip.tests.shell.sides import credentials
from weave_gossip.network.link.tls import make_contexts
from weave_gossip.network.tcp_path.forwarder import Forwarder
from weave_gossip.network.tcp_path.orders import Event, Order, Report, Tls, read_event, write_order

Address = tuple[str, int]
HERE, THERE = "127.0.0.1", "127.0.0.2"
PATIENCE_S = 20


def wireguard(host: str, port: int = 0) -> socket.socket:
    """Takes the place of WireGuard on a node."""
    made = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    made.settimeout(PATIENCE_S)
    made.bind((host, port))
    return made


def local_socket(target: Address) -> socket.socket:
    """The end of a path on the side of WireGuard, which listens on `target`."""
    made = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    made.bind(("127.0.0.1", 0))
    made.connect(target)
    return made


def connection(here: str = HERE, there: str = THERE) -> tuple[socket.socket, socket.socket]:
    """Both ends of a TCP connection from the first node to the second."""
    with socket.create_server((there, 0)) as server:
        dialled = socket.create_connection(server.getsockname(), source_address=(here, 0))
        return dialled, server.accept()[0]


def tls(*, is_dialler: bool, secret: str = "a") -> Tls:
    """For one end of a path between the peers "dialler" and "listener"."""
    own, peer = ("dialler", "listener") if is_dialler else ("listener", "dialler")
    issued = credentials(secret, "", own)
    return Tls(issued.authority, issued.chain, peer, is_dialler)


def dialler(secret: str = "a", name: str = "dialler") -> ssl.SSLContext:
    """It always trusts the listener."""
    own = replace(credentials("a", "", name), chain=credentials(secret, "", name).chain)
    return make_contexts(own).dialling


@dataclass(frozen=True)
class End:
    """One end of a path: where WireGuard sends to, and what the process tells gossip."""

    path: Address
    orders: socket.socket
    forwarder: threading.Thread


@contextmanager
def joined(*wireguards: Address, is_behind_nat: bool = False) -> Iterator[list[End]]:
    """A path between these two. `is_behind_nat` is about the first one."""
    hosts = (host for host, _ in wireguards)
    with ExitStack() as stack:
        ends: list[End] = []
        for target, tcp in zip(wireguards, connection(*hosts), strict=True):
            ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            stack.enter_context(theirs)
            ours.settimeout(PATIENCE_S)
            with tcp, local_socket(target) as local:
                order = Order(
                    1, is_behind_nat=is_behind_nat and not ends, tls=tls(is_dialler=not ends)
                )
                write_order(ours, order, tcp.fileno(), local.fileno())
                path = local.getsockname()
            forwarder = threading.Thread(target=Forwarder(theirs).run)
            forwarder.start()
            stack.callback(forwarder.join, PATIENCE_S)
            stack.callback(ours.close)
            ends.append(End(path, ours, forwarder))
        assert [read_event(end.orders) for end in ends] == [Report(1, Event.OPENED)] * 2
        yield ends
