"""A lab whose pods `pay-*` have egress addresses, and the judges outside the cluster.

The judges are a server that logs its clients, and a capture of all packets to it on the underlay.
"""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Iterator
from multiprocessing.connection import wait

from tests.lab.encryption.encrypted_lab import router_of, wire
from tests.waiting import wait_until
from weave.router.v1 import router_pb2
from weave_lab import Lab, Node, Pod
from weave_router.kernel.pods import namespace

# Each pair has IPv4 first.
RANGES = "10.32.0.0/12,fd00:32::/64"
SERVER = "198.51.100.1", "2001:db8:1::1"
FIRST = "10.99.0.201", "fd99::201"
SECOND = "10.99.0.202", "fd99::202"
EGRESS = "default/pay-*=" + "+".join((*FIRST, *SECOND))
PORT = 8080
LARGE = 300_000
_ETH_P_ALL = 3
_SO_RCVBUFFORCE = 33


def inside(place: Pod | Node, work):
    """Runs a function in the network namespace of a pod or a node, or in another one."""
    if not isinstance(place, Pod | Node):
        return place.call(work)
    if isinstance(place, Pod):
        path = f"/proc/{place.node.holder.pid}/root{place.record.sandbox.netns}"
    else:
        path = f"/run/netns/{place.layout.netns}"
    with namespace.OpenedNamespace(path) as opened:
        return namespace.run_inside(opened, work)


def socket_in(place, address, kind=socket.SOCK_STREAM, timeout_s=0.9):
    """The default timeout ends before TCP repeats its first packet."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    made = inside(place, lambda: socket.socket(family, kind))
    made.settimeout(timeout_s)
    return made


def ask(connection, request=b"?"):
    """The source address that the server sees. Empty: the request has failed."""
    try:
        connection.sendall(request)
        return connection.recv(65536).partition(b" ")[0].decode()
    except OSError:
        return ""


def seen_as(place, address, kind=socket.SOCK_STREAM, *, port=PORT, size=1, timeout_s=0.9):
    """`ask` on a new connection."""
    with socket_in(place, address, kind, timeout_s) as connection:
        try:
            connection.connect((address, port))
        except OSError:
            return ""
        return ask(connection, b"?" * size)


def both(place, timeout_s=0.9):
    """`seen_as` in each family."""
    return tuple(seen_as(place, address, timeout_s=timeout_s) for address in SERVER)


def wait_for(place, wanted, limit_s=30.0):
    """Returns when the server sees these two addresses."""
    wait_until(lambda: both(place) == wanted, limit_s, state=lambda: both(place))


def exchanges_large(place, address, timeout_s=10.0):
    """Whether full packets pass in both directions."""
    with socket_in(place, address, timeout_s=timeout_s) as connection:
        connection.connect((address, PORT))
        connection.sendall(bytes(LARGE) + b"!")
        received = 0
        while received < LARGE and (chunk := connection.recv(LARGE)):
            received += len(chunk)
    return received == LARGE


def hold(node: Node, addresses, verb="add"):
    """Puts addresses on the uplink, or takes them off with `del`. The underlay learns it again."""
    for address in addresses:
        extra = ["nodad"] if ":" in address and verb == "add" else []
        length = 64 if ":" in address else 32
        done = node.exec(["ip", "address", verb, f"{address}/{length}", "dev", "eth0", *extra])
        assert done.returncode == 0, done.stderr
    wire(Lab.open(node.layout.lab)).run("ip", "neighbour", "flush", "all")


def status(node: Node):
    with router_of(node) as router:
        request = router_pb2.GetStatusRequest(brief=True)
        return router.GetStatus(request, wait_for_ready=True, timeout=30)


def gateways(node: Node):
    """The nicknames of the gateways for the first entry."""
    return [each.peer.nickname for each in status(node).egress[0].gateways]


def wait_for_gateways(node: Node, wanted, limit_s=20.0):
    wait_until(lambda: gateways(node) == wanted, limit_s, state=lambda: status(node))


def has_only(kind):
    """A condition for a status: all paths are of this kind, and packets pass."""
    wanted = kind, router_pb2.PATH_STATE_ESTABLISHED
    return lambda found: {(path.kind, path.state) for path in found.paths} == {wanted}


class Server:
    """Answers each request with the address of the client, over TCP and UDP."""

    def __init__(self, call) -> None:
        """`call` runs a function in the server's network namespace."""
        self.clients = set()
        self._listener = call(
            lambda: socket.create_server(("::", PORT), family=socket.AF_INET6, dualstack_ipv6=True)
        )
        self._sockets = {self._listener: self._accept}
        self._call = call
        self._is_closed = False

    def serve_udp(self, address):
        """A socket for each address, so that the answers come from it."""
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        made = self._call(lambda: socket.socket(family, socket.SOCK_DGRAM))
        made.bind((address, PORT))
        self._sockets[made] = self._answer_datagram

    @contextlib.contextmanager
    def running(self):
        thread = threading.Thread(target=self._serve)
        thread.start()
        try:
            yield self
        finally:
            self._is_closed = True
            thread.join()
            for each in self._sockets:
                each.close()

    def _serve(self):
        while not self._is_closed:
            for each in wait(list(self._sockets), 0.1):
                with contextlib.suppress(OSError):
                    self._sockets[each](each)

    def _accept(self, listener):
        connection, _ = listener.accept()
        connection.settimeout(5)
        self._sockets[connection] = self._answer

    def _answer(self, connection):
        try:
            client, request = self._log(connection.getpeername()), connection.recv(LARGE)
        except OSError:
            request = b""
        if not request:
            del self._sockets[connection]
            connection.close()
        elif request.endswith(b"?"):
            connection.sendall(client)
        elif request.endswith(b"!"):
            connection.sendall(bytes(LARGE))

    def _answer_datagram(self, bound):
        request, sender = bound.recvfrom(65536)
        bound.sendto(self._log(sender).ljust(len(request)), sender)

    def _log(self, sender):
        client = sender[0].removeprefix("::ffff:")
        self.clients.add(client)
        return client.encode()


class Capture:
    """The sources of all packets that the nodes send to the server, with any protocol."""

    def __init__(self, lab: Lab) -> None:
        self._sockets = [wire(lab).call(lambda n=n: _tap(n.name)) for n in lab.nodes()]
        self._targets = {socket.inet_pton(f, a) for f, a in zip(_FAMILIES, SERVER, strict=True)}

    def take(self) -> set[str]:
        """The sources since the last call."""
        found = set()
        for tap in self._sockets:
            with contextlib.suppress(BlockingIOError):
                while packet := tap.recv(40):
                    is_ipv6 = packet[0] >> 4 == 6
                    source, target = (
                        (packet[8:24], packet[24:]) if is_ipv6 else (packet[12:16], packet[16:20])
                    )
                    if target in self._targets:
                        found.add(socket.inet_ntop(_FAMILIES[is_ipv6], source))
            # struct tpacket_stats: packets, and those that did not fit into the buffer.
            assert tap.getsockopt(263, 6, 8)[4:] == bytes(4), "the capture has lost packets"
        return found

    def close(self) -> None:
        for tap in self._sockets:
            tap.close()


_FAMILIES = socket.AF_INET, socket.AF_INET6


def _tap(port: str) -> socket.socket:
    tap = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, 0)
    tap.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 64 << 20)
    tap.bind((port, _ETH_P_ALL))
    tap.setblocking(False)
    return tap


@contextlib.contextmanager
def outside(lab: Lab) -> Iterator[Capture]:
    """Runs the server, and yields the capture."""
    server = Server(wire(lab).call)
    for address in SERVER:
        wire(lab).add_loopback_address(address)
        server.serve_udp(address)
    with server.running(), contextlib.closing(Capture(lab)) as capture:
        yield capture


def make_strict(lab: Lab) -> None:
    """Gives the nodes the strictest reverse path filter."""
    for node in lab.nodes():
        for scope in ("all", "default", "eth0"):
            node.exec(["sysctl", "-q", f"net.ipv4.conf.{scope}.rp_filter=1"])
