"""The MSS of a pod's connections, and resets for segments that conntrack calls invalid."""

from __future__ import annotations

import contextlib
import errno
import socket
import struct
from dataclasses import dataclass, replace

import pytest

from tests.kernel.cluster import cluster
from tests.kernel.guests import guest_in, losing_icmp
from tests.kernel.namespaces import Netns
from tests.kernel.packets import family_of
from tests.kernel.strays import send_stray
from tests.lab.spaces import exchange
from weave_router.core.planner.peer_path import Path, PathKind

pytestmark = [pytest.mark.kernel, pytest.mark.parametrize("v", [0, 1], ids=["v4", "v6"])]

PORT = 7000
NARROW_MTU = 1300
HEADER_BYTES = 40, 60
TIMESTAMP_BYTES = 12
# The numbers are the last part of an address.
SERVICES = {"pod": 1, "neighbour": 2, "remote": 3, "node": 4, "narrow": 5}
NODE_PORTS = {"pod": 30001, "remote": 30003}


@dataclass(frozen=True)
class End:
    space: Netns
    addresses: tuple[str, str]


def service(name):
    return f"10.96.0.{SERVICES[name]}", f"fd96::{SERVICES[name]}"


@pytest.fixture(scope="module")
def made():
    with cluster(2, pods=3) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def ends(made):
    """`pod` has a guest. So has `narrow`, whose MTU is below that of the other pods."""
    with contextlib.ExitStack() as stack:
        node, other = made.nodes
        pods = dict(zip(("pod", "neighbour", "narrow"), node.pods, strict=True))
        pods["remote"] = other.pods[0]
        found = {name: End(pod.netns, (pod.ip, pod.ip6)) for name, pod in pods.items()}
        found["node"] = End(node.netns, (node.underlay, "fd99::1"))
        found["outside"] = End(made.outsider, ("10.99.0.200", "fd99::200"))
        node.netns.run("ip", "route", "add", "default", "via", "fd99::200")
        node.foreign(translations(found))
        pods["narrow"].netns.run("ip", "link", "set", "eth0", "mtu", str(NARROW_MTU))
        *wide, narrow = node.inputs.ports
        node.inputs = replace(node.inputs, ports=(*wide, replace(narrow, mtu=NARROW_MTU)))
        node.reconcile()
        for each in found.values():
            stack.enter_context(losing_icmp(each.space))
        for name in ("pod", "narrow"):
            guest = stack.enter_context(guest_in(pods[name].netns, f"tcp dport {PORT + 1}"))
            found[f"guest of {name}"] = End(guest, found[name].addresses)
        yield found


def translations(ends):
    """As kube-proxy, but without its rule that drops invalid packets."""
    rules = []
    for v, ip in enumerate(("ip", "ip6")):
        to = {name: f"dnat {ip} to {each.addresses[v]}" for name, each in ends.items()}
        rules += (f"{ip} daddr {service(name)[v]} {to[name]}" for name in SERVICES)
        for name, port in NODE_PORTS.items():
            target = f"[{ends[name].addresses[v]}]" if v else ends[name].addresses[v]
            for offset in (0, 1):
                match = f"{ip} daddr {ends['node'].addresses[v]} tcp dport {port + offset}"
                rules.append(f"{match} dnat {ip} to {target}:{PORT + offset}")
    chains = (
        f"chain {hook} {{ type nat hook {hook} priority -100; {'; '.join(rules)}; }};"
        for hook in ("prerouting", "output")
    )
    return f"table inet proxy {{ {' '.join(chains)} }}"


@contextlib.contextmanager
def connection(ends, v, client, way, server):
    name, offset = server.removeprefix("guest of "), server.startswith("guest")
    target = {
        "to": lambda: (ends[server].addresses[v], PORT + offset),
        "by a Service to": lambda: (service(name)[v], PORT + offset),
        "by a port of the node to": lambda: (ends["node"].addresses[v], NODE_PORTS[name] + offset),
    }[way]()
    family = family_of(target[0])
    with (
        ends[server].space.call(
            lambda: socket.create_server(("", PORT + offset), family=family)
        ) as listener,
        ends[client].space.call(lambda: socket.create_connection(target, 3)) as near,
        listener.accept()[0] as far,
    ):
        far.settimeout(3)
        # The port is free at once, although `send_stray` clears SO_REUSEADDR.
        far.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        yield near, far


def largest_packets(pair, v):
    sizes = (end.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) for end in pair)
    return [size + TIMESTAMP_BYTES + HEADER_BYTES[v] for size in sizes]


@pytest.mark.parametrize(
    "case",
    [
        ("guest of pod", "to", "outside"),
        ("guest of pod", "to", "node"),
        ("guest of pod", "to", "remote"),
        ("guest of pod", "to", "guest of narrow"),
        ("guest of narrow", "to", "neighbour"),
        ("guest of narrow", "by a Service to", "remote"),
        ("remote", "to", "guest of narrow"),
        ("outside", "by a port of the node to", "guest of pod"),
        ("node", "to", "guest of narrow"),
        ("node", "by a Service to", "guest of pod"),
        ("node", "by a port of the node to", "guest of pod"),
    ],
    ids=" ".join,
)
def test_a_guest_with_a_larger_mtu_transfers_data_without_icmp(ends, v, case):
    with connection(ends, v, *case) as pair:
        exchange(*pair)


@pytest.mark.parametrize(
    ("client", "server", "mtu"),
    [("pod", "neighbour", 1450), ("pod", "remote", 1450), ("node", "outside", 1500)],
)
def test_a_narrow_pod_does_not_lower_the_mss_of_others(ends, v, client, server, mtu):
    with connection(ends, v, client, "to", server) as pair:
        assert largest_packets(pair, v) == [mtu, mtu]


def test_a_small_mss_is_not_raised(ends, v):
    """It is above that of the narrow pod, so it meets the rule."""
    route = "route", "add", ends["neighbour"].addresses[v], "dev", "eth0", "advmss", "1300"
    gateway = ends["pod"].space.ip_json("route", "get", ends["neighbour"].addresses[v])[0][
        "gateway"
    ]
    ends["pod"].space.run("ip", *route, "via", gateway, "onlink")
    try:
        with connection(ends, v, "pod", "to", "neighbour") as (_, far):
            assert largest_packets([far], v) == [1300 + HEADER_BYTES[v]]
    finally:
        ends["pod"].space.run("ip", "route", "del", ends["neighbour"].addresses[v])


@pytest.mark.parametrize("sender", [0, 1], ids=["of the client", "of the server"])
@pytest.mark.parametrize(
    "case",
    [
        ("neighbour", "to", "outside"),
        ("neighbour", "by a Service to", "pod"),
        ("neighbour", "by a Service to", "remote"),
        ("neighbour", "by a Service to", "node"),
        ("node", "by a Service to", "neighbour"),
        ("node", "by a port of the node to", "remote"),
        ("outside", "by a port of the node to", "pod"),
        ("outside", "by a port of the node to", "remote"),
    ],
    ids=" ".join,
)
def test_a_translated_connection_survives_a_stray_segment(ends, v, case, sender):
    with connection(ends, v, *case) as pair:
        for fin in (True, False):
            send_stray(ends[case[2 * sender]].space, pair[sender], fin=fin)

        exchange(*pair)


@pytest.mark.parametrize(("client", "server"), [("outside", "node"), ("pod", "remote")])
def test_a_closed_port_refuses_at_once(ends, v, client, server):
    target = ends[server].addresses[v], PORT + 2
    with pytest.raises(ConnectionRefusedError):
        ends[client].space.call(lambda: socket.create_connection(target, 3))


@pytest.mark.parametrize(("client", "server"), [("outside", "node"), ("pod", "remote")])
def test_data_for_a_lost_socket_gets_a_reset(ends, v, client, server):
    with connection(ends, v, client, "to", server) as (near, far):
        # In the mode TCP_REPAIR, a socket ends without a packet.
        far.setsockopt(socket.IPPROTO_TCP, 19, 1)
        far.close()
        near.sendall(b"?")

        with pytest.raises(OSError, match=f"Errno {errno.ECONNRESET}"):
            near.recv(1)


@pytest.mark.parametrize(
    ("client", "server", "loose"),
    [("outside", "node", "1"), ("outside", "node", "0"), ("pod", "neighbour", "0")],
)
def test_a_connection_that_a_reboot_has_lost_gets_a_reset(made, ends, v, client, server, loose):
    """conntrack calls its FIN invalid, and with `tcp_loose` 0 also its data."""
    node, setting = made.nodes[0], "net/netfilter/nf_conntrack_tcp_loose"
    node.netns.set_sysctl(setting, loose)
    node.reconcile()
    node.kernel.fill({"taken_tcp": {PORT.to_bytes(2)}})
    try:
        with connection(ends, v, client, "to", server) as (near, far):
            far.setsockopt(socket.IPPROTO_TCP, 19, 1)
            far.close()
            node.netns.run("conntrack", "-F")
            near.sendall(b"?") if loose == "0" else near.shutdown(socket.SHUT_WR)

            with pytest.raises(OSError, match=f"Errno {errno.ECONNRESET}"):
                near.recv(1)
    finally:
        node.kernel.fill({"taken_tcp": set()})
        node.netns.set_sysctl(setting, "1")
        node.reconcile()


def test_the_node_still_gets_its_invalid_packets(ends, v):
    """conntrack sees one direction, as with asymmetric routes."""
    node = ends["node"].space
    one_way = f"type filter hook output priority raw; tcp dport {PORT} notrack"
    node.run("nft", f"table inet one_way {{ chain c {{ {one_way}; }}; }}")
    try:
        with connection(ends, v, "node", "to", "outside") as pair:
            exchange(*pair)
    finally:
        node.run("nft", "delete table inet one_way")


def test_guests_transfer_data_on_a_direct_path(v):
    """The IPv6 pod CIDR stays in the tunnel."""
    with cluster(2, pods=1) as nodes, contextlib.ExitStack() as stack:
        a, b = nodes.nodes
        ends = {}
        for name, node, other in (("guest of a", a, b), ("guest of b", b, a)):
            node.expect_direct(other.name)
            node.route(other, Path(PathKind.DIRECT, link="eth0"))
            pod = node.pods[0]
            stack.enter_context(losing_icmp(pod.netns))
            guest = stack.enter_context(guest_in(pod.netns, f"tcp dport {PORT + 1}"))
            ends[name] = End(guest, (pod.ip, pod.ip6))
        assert "vxlan" not in a.netns.run("ip", "route", "get", b.pods[0].ip)

        with connection(ends, v, "guest of a", "to", "guest of b") as pair:
            exchange(*pair)
