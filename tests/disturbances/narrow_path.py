"""A router between the nodes gets a smaller MTU, while TCP clients send large messages."""

import itertools
import socket

from tests.lab.paths import narrow_link

# A node may still have the MTU of the last time.
_MTUS = itertools.cycle(range(1400, 1340, -2))
# A message of two bytes then fills one segment, and a part of the next one.
_COPIES = 1000


def narrow(site):
    _send_copies(site, _COPIES)
    narrow_link.narrow(site.wire, _ends(site), next(_MTUS))


def widen(site):
    narrow_link.widen(site.wire, _ends(site))
    _send_copies(site, 1)


def _ends(site):
    return [node.address for node in site.lab.nodes()]


def _send_copies(site, count):
    """New and held connections of both families. The server's echo is as large."""
    chosen = [
        client
        for client in site.traffic.clients
        if client.name.startswith("no policy,") and client.way.kind == socket.SOCK_STREAM
    ]
    assert chosen
    for client in chosen:
        client.copies = count
