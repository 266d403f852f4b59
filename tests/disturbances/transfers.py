"""Disturbances of single connections: a container with a larger MTU, and stray segments."""

import contextlib
import errno
import socket
import struct

from tests.kernel.guests import guest_in, losing_icmp
from tests.kernel.packets import family_of
from tests.kernel.strays import send_stray
from tests.lab.egress.egress_lab import SERVER
from tests.lab.spaces import exchange, host, inside

# A host port of the pod `port-1`, which leads on to its guest.
GUEST_PORT = 8081
# Shorter than the second after which TCP repeats its first packet. The judge asks again.
_PATIENCE_S = 0.9


class Guest:
    """A container inside the pod `port-1`. While it runs, it and the outside lose ICMP errors."""

    def __init__(self, site, node_addresses):
        self._site = site
        self._node_addresses = node_addresses
        self._stack = contextlib.ExitStack()
        self._space = None

    def start(self):
        pod = inside(self._site.pods["port-1"])
        self._stack.enter_context(losing_icmp(self._site.wire))
        self._space = self._stack.enter_context(guest_in(pod, f"tcp dport {GUEST_PORT}"))

    def close(self):
        self._space = None
        self._stack.close()

    def fault(self):
        """Empty if data passes in both directions on each way, or if the guest does not run."""
        site, guest = self._site, self._space
        ways = {
            "to the outside": (guest, site.wire, SERVER),
            "from the outside": (site.wire, guest, self._node_addresses),
            "from the node": (host(site.node), guest, self._node_addresses),
        }
        for name, (client, server, addresses) in ways.items() if guest else ():
            for address in addresses:
                try:
                    with connection(client, server, (address, GUEST_PORT)) as ends:
                        exchange(*ends)
                except OSError as error:
                    return f"{name}, at {address}: {error}"
        return ""


@contextlib.contextmanager
def connection(client, server, target):
    """Both ends. It ends with a reset, so that no socket stays behind."""
    family = family_of(target[0])
    with server.call(lambda: socket.create_server(("", target[1]), family=family)) as listener:
        listener.settimeout(_PATIENCE_S)
        near = client.call(lambda: socket.create_connection(target, _PATIENCE_S))
        with near, listener.accept()[0] as far:
            listener.close()
            far.settimeout(_PATIENCE_S)
            for end in (near, far):
                end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            yield near, far


def send_strays(site):
    """One from each end of each TCP connection."""
    site.traffic.for_each_stream(_send_if_connected)


def _send_if_connected(space, end):
    try:
        send_stray(space, end)
    except OSError as error:
        if error.errno != errno.ENOTCONN:
            raise
