"""A pod answers a masqueraded connection whose source port is a port of the mesh.

The answer goes from one node to that port of another one. Only the first packet of a connection
passes `new_out`, so `guard_fwd` must stop the answer.
"""

from __future__ import annotations

import contextlib
import socket
import struct
from collections.abc import Callable, Iterator

import pytest

from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node, cluster
from tests.kernel.forgeries import PORT, TUNNEL_PORT, dnat, other_container
from weave_model.prefix import format_address
from weave_router.core import naming
from weave_router.core.rules.closed_ports import ALL_PORTS, VXLAN_PORTS
from weave_router.core.rules.spare_port import TRIAL_MARK

pytestmark = pytest.mark.kernel

NODE_PORT, SERVER_PORT = 30000, 5000
Send = Callable[[bytes], object]


@pytest.fixture(scope="module", params=[False, True], ids=["ipv4", "ipv6"])
def shared(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with cluster(2, underlay6=request.param) as made:
        yield made


@pytest.fixture
def nodes(shared: Cluster) -> Iterator[list[Node]]:
    for node in shared.nodes:
        node.reconcile()
    yield shared.nodes
    for node in shared.nodes:
        node.drop_foreign()
        node.netns.run("conntrack", "-F")


def address(node: Node) -> str:
    """The address that the node publishes, in either family."""
    first = node.peer.underlay[0]
    return format_address(first.family, first.address)


@contextlib.contextmanager
def asked(a: Node, b: Node, port: int) -> Iterator[socket.socket]:
    """The socket of a pod behind a NodePort of `b`. A pod of `a` has sent to it from this port."""
    family = packets.family_of(address(a))
    is_v6 = family == socket.AF_INET6
    header, pod = ("ip6", f"[{b.pods[0].ip6}]") if is_v6 else ("ip", b.pods[0].ip)
    b.foreign(dnat(f"{pod}:{SERVER_PORT}", "prerouting", f"udp dport {NODE_PORT}", family=header))
    # A masquerade takes this port by chance.
    a.foreign(
        f"table {header} chance {{ chain out {{ type nat hook postrouting priority 99; "
        f"udp dport {NODE_PORT} masquerade to :{port}; }} ; }}"
    )
    with (
        packets.udp_socket(b.pods[0].netns, SERVER_PORT, family) as server,
        packets.udp_socket(a.pods[0].netns, family=family) as client,
    ):
        client.sendto(b"question", (address(b), NODE_PORT))
        server.settimeout(3)
        assert packets.received(server) == (b"question", (address(a), port))
        server.connect((address(a), port))
        yield server


def enters(a: Node, b: Node, send: Send) -> bool:
    """Whether a VXLAN packet with the address of another pod of `b` reaches a pod of `a`."""
    forged = packets.udp_packet(b.pods[1].ip, a.pods[1].ip, PORT, b"forged")
    with packets.udp_socket(a.pods[1].netns, PORT) as listener:
        send(packets.vxlan(packets.frame(b"\x02\0\0\0\0\x55", naming.tunnel_mac(a.name), forged)))
        return packets.received(listener) is not None


def forget_guard(node: Node) -> None:
    node.forget_rule("guard_fwd", "jump mesh_fwd")


@pytest.mark.parametrize("port", VXLAN_PORTS)
def test_answer_of_a_pod_does_not_enter_the_tunnel(nodes: list[Node], port: int) -> None:
    a, b = nodes
    with asked(a, b, port) as server:
        assert not enters(a, b, server.send)

        forget_guard(b)
        assert enters(a, b, server.send)


def test_other_flags_do_not_enter_the_tunnel(nodes: list[Node]) -> None:
    """The rule knows one value of the first 32 bits. The tunnel must refuse all others."""
    a, b = nodes
    with asked(a, b, TUNNEL_PORT) as server:

        def send(payload: bytes) -> None:
            for bit in range(32):
                server.send(struct.pack("!I", 0x08000000 ^ 1 << bit) + payload[4:])

        assert not enters(a, b, send)


def test_fragments_and_extension_headers_do_not_hide_the_answer(nodes: list[Node]) -> None:
    a, b = nodes
    pod = b.pods[0]

    def send_in_fragments(payload: bytes) -> None:
        """The first fragment has only the header of UDP."""
        header = struct.pack("!HHHH", SERVER_PORT, TUNNEL_PORT, 8 + len(payload), 0)
        with pod.netns.call(
            lambda: socket.socket(type=socket.SOCK_RAW, proto=socket.IPPROTO_RAW)
        ) as raw:
            for part, flags in ((header, 0x2000), (payload, 1)):
                packet = packets.ipv4_packet(pod.ip, address(a), 17, part, number=7, flags=flags)
                raw.sendto(packet, (address(a), 0))

    with asked(a, b, TUNNEL_PORT) as server:
        # The node tracks such packets. They reach its tunnel once it has forgotten the connection.
        a.netns.run("conntrack", "-F")
        send: Send = send_in_fragments
        if server.family == socket.AF_INET6:
            padding = bytes([0, 0, 1, 4, 0, 0, 0, 0])
            server.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_DSTOPTS, padding)
            send = server.send
        assert not enters(a, b, send)

        forget_guard(b)
        assert enters(a, b, send)


@pytest.mark.parametrize("port", ALL_PORTS)
def test_other_answers_leave_the_node_but_trials_do_not(nodes: list[Node], port: int) -> None:
    a, b = nodes
    with asked(a, b, port) as server:

        def leaves(payload: bytes) -> bool:
            with packets.packet_socket(a.netns, "eth0") as wire:
                server.send(payload)
                return any(payload in frame for frame in packets.frames(wire))

        assert leaves(b"plain answer")
        assert not leaves(TRIAL_MARK + b" trial")


@pytest.mark.parametrize("shared", [False], indirect=True, ids=["ipv4"])
def test_other_containers_send_no_trials(nodes: list[Node]) -> None:
    """The trials would use up the limit that all peers share."""
    a, b = nodes
    with other_container(a) as container, packets.udp_socket(b.netns, ALL_PORTS[0]) as router:

        def arrives() -> bool:
            packets.send_datagram(container, address(b), ALL_PORTS[-1], TRIAL_MARK + bytes(11))
            return packets.received(router) is not None

        assert not arrives()

        forget_guard(a)
        assert arrives()
