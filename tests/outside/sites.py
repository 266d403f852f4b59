"""Servers outside of a cluster. They answer at all addresses of two networks of each family."""

import contextlib
import ipaddress
import itertools
import selectors
import socket
import threading
from dataclasses import dataclass

# By the second part of their addresses. Tests give the first to the names that a policy allows.
ALLOWED, FORBIDDEN = 18, 19
NETWORKS = ["198.18.0.0/15", "2001:db8:18::/47"]
PORT = 443
_NUMBERS = itertools.count(1)


@dataclass(frozen=True)
class Visit:
    client: str
    site: str


def new_addresses(count, version, network=ALLOWED):
    """Addresses that no other call returns."""
    first = ipaddress.ip_address(f"198.{network}.0.0" if version == 4 else f"2001:db8:{network}::")
    return [str(first + next(_NUMBERS)) for _ in range(count)]


def is_forbidden(address):
    return address.startswith((f"198.{FORBIDDEN}.", f"2001:db8:{FORBIDDEN}:"))


def plain(address):
    """The address that a dual-stack socket reports."""
    return address.removeprefix("::ffff:")


def claim_networks(space):
    for network in NETWORKS:
        space.run("ip", "route", "replace", "local", network, "dev", "lo")


@contextlib.contextmanager
def serving(space):
    """An echo server for TCP. Yields the list of its visits, which grows."""
    claim_networks(space)
    visits, stopped = [], threading.Event()
    options = {"family": socket.AF_INET6, "dualstack_ipv6": True, "backlog": 4096}
    with space.call(lambda: socket.create_server(("", PORT), **options)) as listening:
        thread = threading.Thread(target=_serve, args=(listening, visits, stopped))
        thread.start()
        try:
            yield visits
        finally:
            stopped.set()
            thread.join()


def _serve(listening, visits, stopped):
    with selectors.DefaultSelector() as waiting, contextlib.ExitStack() as connections:
        waiting.register(listening, selectors.EVENT_READ)
        while not stopped.is_set():
            for key, _ in waiting.select(0.1):
                if key.fileobj is listening:
                    connection, client = listening.accept()
                    visits.append(Visit(plain(client[0]), plain(connection.getsockname()[0])))
                    waiting.register(connections.enter_context(connection), selectors.EVENT_READ)
                elif not _echo(key.fileobj):
                    waiting.unregister(key.fileobj)
                    key.fileobj.close()


def _echo(connection):
    with contextlib.suppress(OSError):
        data = connection.recv(65536)
        connection.sendall(data)
        return bool(data)
    return False
