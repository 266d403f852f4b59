"""Three pods of a lab, and frames on their way between them."""

from __future__ import annotations

import contextlib
import os
import socket
from collections import Counter
from collections.abc import Iterator, Sequence

from tests.fast_path.frames import TCP, UDP, Connection, Way
from tests.kernel.packets import frame, packet_socket, udp_packet
from tests.lab.fast_path.test_fast_path import ON, SOON_S, fast_path, rule
from tests.lab.paths.test_direct import kinds
from tests.lab.spaces import host, inside, mac
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node, Pod
from weave_router.core.planner.switches import LIBERAL

# The first two are on the same node.
NEAR, BESIDE, FAR = range(3)
PORT = 7000

_RANGE = "10.32.0.0/16,fd00:32::/64"
_GATEWAY = bytes.fromhex("0eeeeeeeee01")
_FAMILIES = (socket.AF_INET, socket.AF_INET6)
_SERVICES = ("10.96.0.1{}", "fd00:96::1{}")
_SERVICE_PORT, _LAST_PORT = 80, 9
# Not asked before this port: the pods' own.
_CLIENT_PORTS = 20000
# asm-generic/socket.h
_SO_RCVBUFFORCE = 33
_BUFFER_BYTES = 64 << 20
_OUTGOING = 4
# The kernel drops packets if more than 1,000 wait for a CPU.
_AT_ONCE = 200


class Site:
    """The pods and their nodes. The kernels of the pods ignore all packets."""

    def __init__(self, lab: Lab, pods: Sequence[Pod], sockets: Sequence[socket.socket]) -> None:
        self.nodes = lab.nodes()
        self._sockets = sockets
        self._addresses = [
            [socket.inet_pton(*each) for each in zip(_FAMILIES, pod.addresses, strict=True)]
            for pod in pods
        ]
        # Of the gateway and the pod, as in the pod's frames.
        self.macs = [_GATEWAY + mac(inside(pod), "eth0") for pod in pods]
        self._last = [
            (sender, self._last_frame(sender, pod, other))
            for sender, pod in enumerate(pods)
            for other in pods
            if other is not pod
        ]

    def _last_frame(self, sender: int, pod: Pod, other: Pod) -> bytes:
        """Takes the normal path, because it gets no answers."""
        packet = udp_packet(pod.address, other.address, _LAST_PORT, b"last")
        return frame(self.macs[sender][6:], _GATEWAY, packet)

    def connections(self, count: int, first: int = 0) -> list[Connection]:
        """Connections of the first pod: to both others, directly and through a Service, over TCP
        and UDP, over IPv4 and IPv6."""
        return [self._connection(number) for number in range(first, first + count)]

    def _connection(self, number: int) -> Connection:
        version, protocol = number & 1, (TCP, UDP)[number >> 1 & 1]
        server = (BESIDE, FAR)[number >> 2 & 1]
        client, end = self._addresses[NEAR][version], self._addresses[server][version]
        port, target, target_port = _CLIENT_PORTS + number, end, PORT
        if number & 8:
            target = socket.inet_pton(_FAMILIES[version], _SERVICES[version].format(server))
            target_port = _SERVICE_PORT
        return Connection(
            Way(NEAR, protocol, client, target, (port, target_port)),
            Way(server, protocol, end, client, (PORT, port)),
        )

    def send(self, packets: Sequence[tuple[int, bytes]]) -> Counter[bytes]:
        """Sends frames from pods. Returns all with TCP or UDP that arrive in a pod."""
        arrived: Counter[bytes] = Counter()
        for start in range(0, len(packets), _AT_ONCE):
            for sender, data in (*packets[start : start + _AT_ONCE], *self._last):
                self._sockets[sender].send(data)
            for receiver in self._sockets:
                arrived.update(_arrived(receiver, len(self._sockets) - 1))
        return arrived


def _arrived(receiver: socket.socket, senders: int) -> Iterator[bytes]:
    """The frames until the last one of each sender."""
    while senders:
        data, origin = receiver.recvfrom(65536)
        kind, protocol = data[12:14], data[23] if data[12:14] == b"\x08\0" else data[20]
        if origin[2] == _OUTGOING or kind not in (b"\x08\0", b"\x86\xdd"):
            continue
        if data.endswith(b"last"):
            senders -= 1
        elif protocol in (TCP, UDP):
            yield data


@contextlib.contextmanager
def site(*, direct: bool = False) -> Iterator[Site]:
    """A lab whose firewall drops what connection tracking calls invalid, as kube-proxy does."""
    environment = ON | {"WEAVE_DIRECT": str(int(direct))}
    spec = LabSpec(name="t-fast-same", nodes=2, address_range=_RANGE, environment=environment)
    with Lab.up(spec) as lab, contextlib.ExitStack() as stack:
        n1, n2 = lab.nodes()
        pods = [n1.add_pod("near"), n1.add_pod("beside"), n2.add_pod("far")]
        for node in lab.nodes():
            rule(node, "proxy", "ct state invalid drop")
            # Sequence numbers are random, and only the fast path would relax their entries.
            host(node).set_sysctl(LIBERAL, "1")
        for server in (BESIDE, FAR):
            _translate(n1, server, pods[server])
        sockets = [stack.enter_context(_deaf(pod)) for pod in pods]
        wait_until(lambda: not any(fast_path(node)["Reason"] for node in lab.nodes()), SOON_S)
        wait_until(lambda: not direct or kinds(lab) == ["direct", "direct"])
        # Each processor has its own queue of packets, and could change their order.
        before = os.sched_getaffinity(0)
        stack.callback(os.sched_setaffinity, 0, before)
        os.sched_setaffinity(0, {min(before)})
        yield Site(lab, pods, sockets)


@contextlib.contextmanager
def _deaf(pod: Pod) -> Iterator[socket.socket]:
    """A socket for all frames of a pod whose kernel drops them."""
    hook = "type filter hook prerouting priority -500"
    chain = f"chain c {{ {hook}; meta l4proto {{ tcp, udp }} drop; }}"
    inside(pod).run("nft", f"table inet ignore {{ {chain}; }}")
    with packet_socket(inside(pod), "eth0") as opened:
        opened.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER_BYTES)
        opened.settimeout(SOON_S)
        yield opened


def _translate(node: Node, server: int, backend: Pod) -> None:
    """A Service with one pod, for each family."""
    address, address6 = backend.addresses
    service, service6 = (each.format(server) for each in _SERVICES)
    ports = f"meta l4proto {{ tcp, udp }} th dport {_SERVICE_PORT}"
    rules = (
        f"ip daddr {service} {ports} dnat ip to {address}:{PORT}; "
        f"ip6 daddr {service6} {ports} dnat ip6 to [{address6}]:{PORT};"
    )
    chain = f"chain c {{ type nat hook prerouting priority -100; {rules} }}"
    assert not node.exec(["nft", f"table inet service{server} {{ {chain}; }}"]).stderr
