"""All kinds of traffic between two nodes of a lab: of pods, of hosts, by Services and NodePorts.

Each node has a pod. A server in each pod and on each host returns what it gets, after the
address from which it came. The rules of Services do what those of kube-proxy do.
"""

import selectors
import socket
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from itertools import product

from tests.lab.kubernetes import Cluster
from tests.lab.sites.sites import Site, internal_ips, path_to, status_of
from weave.router.v1 import router_pb2
from weave_lab import Lab, Node, Pod
from weave_lab.layout import NETNS_ROOT
from weave_router.kernel.pods import namespace

PORT = 9100
TEXT = b"a secret of the user "
# Both need several packets, so a wrong MTU shows.
_SENT = {socket.SOCK_STREAM: TEXT * 3000, socket.SOCK_DGRAM: TEXT * 150}
_SOURCE_BYTES = 48
_NODE_PORTS = 30000
_PROXY = """
table inet proxy {{
    chain services {{ {} ; }}
    chain incoming {{ type nat hook prerouting priority -100; jump services; }}
    chain outgoing {{ type nat hook output priority -100; jump services; }}
    chain leaving {{
        type nat hook postrouting priority 100
        meta mark and 0x4000 != 0 meta mark set meta mark xor 0x4000 masquerade fully-random
    }}
    chain forward {{ type filter hook forward priority 0; ct state invalid drop; }}
}}
"""
_MASQUERADE = "meta mark set meta mark or 0x4000"


def pod_on(node: Node) -> Pod:
    return node.pod(f"on-{node.name}")


def inside(place: Node | Pod | str, work):
    """Returns the result of `work` in the network of a node, a pod or a named namespace."""
    if isinstance(place, Pod):
        path = f"/proc/{place.node.holder.pid}/root{place.record.sandbox.netns}"
    else:
        path = str(NETNS_ROOT / (place if isinstance(place, str) else place.layout.netns))
    with namespace.OpenedNamespace(path) as opened:
        return namespace.run_inside(opened, work)


def ask(client, address: str, port=PORT, kind=socket.SOCK_STREAM, timeout_s=2.0) -> str:
    """Returns the address that the server saw. Empty: the data did not come back whole."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    sent, answer = _SENT[kind], b""
    with inside(client, lambda: socket.socket(family, kind)) as mouth, suppress(OSError):
        mouth.settimeout(timeout_s)
        mouth.connect((address, port))
        mouth.sendall(sent)
        while len(answer) < _SOURCE_BYTES + len(sent) and (more := mouth.recv(1 << 16)):
            answer += more
    is_whole = answer[_SOURCE_BYTES:] == sent
    return answer[:_SOURCE_BYTES].decode().strip().removeprefix("::ffff:") if is_whole else ""


@contextmanager
def serving(places, port=PORT) -> Iterator[None]:
    """Runs a TCP and a UDP server in each place."""
    with ExitStack() as stack:
        waiting, is_over = stack.enter_context(selectors.DefaultSelector()), threading.Event()
        for place, kind in product(places, _SENT):
            ear = inside(place, lambda kind=kind: socket.socket(socket.AF_INET6, kind))
            stack.enter_context(ear).setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            ear.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, kind == socket.SOCK_DGRAM)
            ear.bind(("::", port))
            if kind == socket.SOCK_STREAM:
                ear.listen()
            waiting.register(ear, selectors.EVENT_READ)
        pool = stack.enter_context(ThreadPoolExecutor(64))
        stack.callback(is_over.set)
        pool.submit(_serve, waiting, pool, is_over)
        yield


def _serve(waiting, pool, is_over):
    while not is_over.is_set():
        for key, _ in waiting.select(0.2):
            with suppress(OSError):
                if key.fileobj.type == socket.SOCK_STREAM:
                    pool.submit(_echo, *key.fileobj.accept())
                    continue
                data, called, _, source = key.fileobj.recvmsg(1 << 16, 64)
                # The answer comes from the address that was called, by any device.
                origin = [(level, kind, value[:16] + bytes(4)) for level, kind, value in called]
                key.fileobj.sendmsg([_label(source), data], origin, 0, source)


def _echo(connection, source):
    with connection, suppress(OSError):
        connection.settimeout(30)
        connection.sendall(_label(source))
        while data := connection.recv(1 << 16):
            connection.sendall(data)


def _label(source) -> bytes:
    return source[0].encode().ljust(_SOURCE_BYTES)


@dataclass(frozen=True)
class Traffic:
    """A lab with its pods, servers and Services. A family is the index 0 or 1."""

    lab: Lab
    sites: Sequence[Site]

    def lost(self, one: str, other: str, timeout_s: float = 2.0) -> list[str]:
        """Names the traffic between two nodes that does not pass, or has a wrong source."""
        nodes = self.lab.node(one), self.lab.node(other)
        rows = [
            (f"{near.name} to {far.name}: {name}, IPv{'46'[family]}, {kind.name}", kind, *rest)
            for near, far in (nodes, nodes[::-1])
            for family in (0, 1)
            for name, *rest in self._rows(near, far, family)
            for kind in _SENT
        ]

        def fault(row) -> str:
            name, kind, client, address, port, source = row
            seen = ask(client, address, port, kind, timeout_s)
            is_right = seen and source in (None, seen)
            return "" if is_right else f"{name}: {seen or 'no answer'}"

        with ThreadPoolExecutor(16) as pool:
            return list(filter(None, pool.map(fault, rows)))

    def _rows(self, near: Node, far: Node, family: int):
        """Yields name, client, address, port, and the source that the server must see."""
        pod, target = pod_on(near), pod_on(far).addresses[family]
        own, theirs = (internal_ips(each, self.sites)[family] for each in (near, far))
        overlay, to_pod = _overlay(far)[family], _cluster_ips(far, 0)[family]
        # A masquerade takes the address of the device, and a direct path has that of the underlay.
        is_direct = not family and path_to(near, far).transport == router_pb2.TRANSPORT_DIRECT
        of_pod, of_node = pod.addresses[family], _overlay(near)[family]
        # Beyond its gateway, a node has the address of that gateway.
        is_hidden = any(s.masquerades and near.name in s.nodes for s in self.sites) and not any(
            far.name in s.nodes for s in self.sites
        )
        of_host = None if is_hidden else own
        masqueraded, back = (own, theirs) if is_direct else (of_node, overlay)
        for name, client, source in (("pod", pod, of_pod), ("node", near, of_node)):
            yield f"{name} to pod", client, target, PORT, source
            yield f"{name} to overlay address", client, overlay, PORT, source
            yield f"{name} to InternalIP", client, theirs, PORT, of_host
            yield (
                f"{name} to Service",
                client,
                to_pod,
                PORT,
                of_pod if client is pod else masqueraded,
            )
            yield (
                f"{name} to Service of a host",
                client,
                _cluster_ips(far, 1)[family],
                PORT,
                of_host,
            )
            yield f"{name} to own NodePort", client, own, _node_port(far), masqueraded
            yield f"{name} to far NodePort", client, theirs, _node_port(far), None
        yield "node to far NodePort and back", near, theirs, _node_port(near), back


@contextmanager
def traffic(lab: Lab, sites: Sequence[Site] = ()) -> Iterator[Traffic]:
    pods = [Cluster(lab).add_pod(node.name, f"on-{node.name}", "echo") for node in lab.nodes()]
    rules = "; ".join(rule for node in lab.nodes() for rule in _services(node, sites))
    for node in lab.nodes():
        done = node.exec(["nft", "-f", "-"], stdin=_PROXY.format(rules))
        assert done.returncode == 0, done.stderr
    with serving([*pods, *lab.nodes()]):
        yield Traffic(lab, sites)


def _services(node: Node, sites: Sequence[Site]) -> Iterator[str]:
    endpoints = pod_on(node).addresses, internal_ips(node, sites)
    for family, ip in enumerate(("ip", "ip6")):
        to = [
            f"dnat {ip} to {each[family].join('[]' if family else ('', ''))}" for each in endpoints
        ]
        pods = ("10.32.0.0/12", "fd00:32::/48")[family]
        for number, translation in enumerate(to):
            service = f"{ip} daddr {_cluster_ips(node, number)[family]}"
            yield f"{service} {ip} saddr != {pods} {_MASQUERADE}"
            yield f"{service} {translation}"
        port = f"meta l4proto {{ 6, 17 }} th dport {_node_port(node)} fib daddr type local"
        yield f"meta nfproto ipv{'46'[family]} {port} {_MASQUERADE} {to[0]}:{PORT}"


def _cluster_ips(node: Node, number: int) -> tuple[str, str]:
    return f"10.96.{number}.{node.layout.number}", f"fd00:96::{number}:{node.layout.number}"


def _node_port(node: Node) -> int:
    return _NODE_PORTS + node.layout.number


def _overlay(node: Node) -> list[str]:
    return [each.partition("/")[0] for each in status_of(node).overlay_addresses]
