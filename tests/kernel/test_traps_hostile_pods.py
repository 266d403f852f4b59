"""Attacks of a pod with default privileges against its node and other pods.

Each test shows that the attack fails, removes the guard, and shows that the attack succeeds.

The whole machine shares the tables of the kernel, so the tests count entries and fill no table.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Callable, Iterator

import pytest

from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node, Pod
from tests.kernel.forgeries import PORT
from tests.kernel.hostile_packets import REASSEMBLY, Reassembly, packets_counted
from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.rules.census import Holder, Pods, Stage
from weave_router.core.settings import Settings
from weave_router.features.limits.core.rules import HELD_BACK
from weave_router.features.limits.crowding import Crowding
from weave_router.features.limits.report import LimitReport
from weave_router.kernel import sysctl
from weave_router.node.node import Node as RouterNode

pytestmark = pytest.mark.kernel


FLOOD = 40


TUNNEL = naming.VXLAN[Family.IPV4]


# Packets that belong to no connection: no rule for new connections applies, and
# they are not masqueraded


def neighbour_solicitation(source: str, destination: str) -> bytes:
    """The kernel does not track neighbour solicitations, and forwards them to an
    address beyond the link."""
    return packets.solicitation(source, destination, b"\x02\0\0\0\0\x55")


@pytest.mark.parametrize(
    ("make", "outside", "state"),
    [
        (packets.reset, "10.99.0.200", "invalid"),
        (packets.reset, "fd99::200", "invalid"),
        (neighbour_solicitation, "fd99::200", "untracked"),
    ],
)
def test_packet_without_a_connection_does_not_leave_with_a_pod_address(
    whole: Cluster, a: Node, make: Callable[[str, str], bytes], outside: str, state: str
) -> None:
    pod = a.pods[0]
    source = pod.ip6 if ":" in outside else pod.ip
    # The comparison starts at the source address, because the hop limit
    # before it changes on the way.
    sent = make(source, outside)
    assert a.netns.ping(outside)

    def leaves() -> bool:
        with packets.packet_socket(whole.outsider, "eth0") as seen:
            frame = packets.frame(pod.mac, naming.GATEWAY_MAC, sent)
            packets.send_frame(pod.netns, "eth0", frame)
            return any(data.endswith(sent[12:]) for data in packets.frames(seen))

    assert not leaves()

    a.forget_rule("strays", f"ct state {state}")
    assert leaves()


@pytest.mark.parametrize("outside", ["10.99.0.200", "fd99::200"])
def test_icmp_errors_about_a_connection_of_a_pod_reach_the_outside(
    whole: Cluster, a: Node, outside: str
) -> None:
    family = packets.family_of(outside)
    with packets.udp_socket(whole.outsider, PORT, family) as far:
        with packets.udp_socket(a.pods[0].netns, family=family) as near:
            near.sendto(b"question", (outside, PORT))
            question = packets.received(far)
        assert question is not None
        far.connect(question[1])
        far.send(b"too late")

        with pytest.raises(ConnectionRefusedError):
            far.recv(1)


# Ports that are closed to pods


def test_pods_cannot_reach_loopback_addresses_of_the_host(a: Node) -> None:
    """kube-proxy allows packets from outside to these addresses (route_localnet)."""
    pod = a.pods[0]
    a.netns.set_sysctl("net/ipv4/conf/all/route_localnet", "1")
    packet = packets.udp_packet(pod.ip, "127.0.0.1", PORT, b"inside")

    def arrives() -> bool:
        with packets.udp_socket(a.netns, PORT) as listener:
            data = packets.frame(pod.mac, naming.GATEWAY_MAC, packet)
            packets.send_frame(pod.netns, "eth0", data)
            return packets.received(listener) is not None

    try:
        assert not arrives()

        a.forget_rule("guard_in", "127.0.0.0/8")
        assert arrives()
    finally:
        a.netns.set_sysctl("net/ipv4/conf/all/route_localnet", "0")


@pytest.mark.parametrize("address", ["10.99.0.77", "fd99::77"])
def test_pods_cannot_reach_mesh_ports_at_any_address_of_a_node(
    a: Node, b: Node, address: str
) -> None:
    """A node may have more addresses than it publishes."""
    length = 64 if ":" in address else 24
    b.netns.run("ip", "addr", "add", f"{address}/{length}", "dev", "eth0", "nodad")

    def connects() -> bool:
        return packets.connects(a.pods[0].netns, b.netns, address, 6783)

    try:
        assert not connects()

        b.forget_rule("mesh_in", "<= 30")
        assert connects()
    finally:
        b.netns.run("ip", "addr", "del", f"{address}/{length}", "dev", "eth0")


# Devices that a pod with NET_ADMIN puts on the node


PLANTED = [
    (naming.TUNNEL_GROUP, "own pod", "new_from"),
    (naming.TUNNEL_GROUP, "relayed", "transit"),
    (naming.POD_GROUP, "own pod", "from_pod"),
    (naming.POD_GROUP, "relayed", "from_pod"),
    (0, "own pod", "from_elsewhere"),
    (7, "relayed", "from_elsewhere"),
]


@pytest.mark.parametrize(("group", "target", "guard"), PLANTED)
@pytest.mark.parametrize("reassembly", REASSEMBLY, ids=str)
def test_planted_device_cannot_forge_the_source_of_a_pod(
    a: Node, b: Node, c: Node, reassembly: Reassembly, group: int, target: str, guard: str
) -> None:
    hostile, victim = a.pods
    source, to = c.pods[0], victim if target == "own pod" else b.pods[0]
    make = packets.udp_packet if reassembly.family is Family.IPV4 else packets.udp6_packet
    packet = make(reassembly.address(source), reassembly.address(to), PORT, b"not me")
    with a.planted(hostile, "evil", group) as device:

        def believed() -> bool:
            family = packets.family_of(reassembly.address(to))
            with packets.udp_socket(to.netns, PORT, family) as listener:
                frame = packets.frame(b"\x02\0\0\0\0\x66", device, packet)
                packets.send_frame(hostile.netns, "evil0", frame)
                return packets.received(listener) is not None

        assert not believed()

        a.forget_rule(guard, "drop")
        assert believed()


@pytest.mark.parametrize("name", ["evil", "vxlan6-6784"])
def test_reconcile_removes_a_planted_device_from_our_groups(a: Node, name: str) -> None:
    with a.planted(a.pods[0], name, naming.TUNNEL_GROUP):
        a.reconcile()

        groups = {link["ifname"]: link["group"] for link in a.netns.ip_json("link", "show")}
        assert groups.get(name, "default") == "default"
        assert groups[TUNNEL] == str(naming.TUNNEL_GROUP)


def test_spoofed_counter_counts_only_false_sources(a: Node, b: Node) -> None:
    pod = a.pods[0]
    device = "eth0"

    def counted(source: str) -> int:
        before = packets_counted(a, "spoofed")
        packet = packets.solicitation(source, "fe80::2", pod.mac)
        packets.send_frame(pod.netns, device, packets.frame(pod.mac, naming.GATEWAY_MAC, packet))
        return packets_counted(a, "spoofed") - before

    assert counted("fe80::7") == 0
    assert counted(b.pods[0].ip6) == 1


# Connections: the router counts them when the table is nearly full


@contextlib.contextmanager
def connected(client: Pod, server: Pod, address: str, live: int, closed: int) -> Iterator[None]:
    """Holds some TCP connections after it has closed others."""
    family = packets.family_of(address)
    with contextlib.ExitStack() as stack:
        listener = server.netns.call(lambda: socket.create_server(("", 0), family=family))
        stack.enter_context(listener)

        def connect() -> None:
            for number in range(live + closed):
                near = socket.create_connection((address, listener.getsockname()[1]), 5)
                for end in (near, listener.accept()[0]):
                    stack.enter_context(end) if number < live else end.close()

        client.netns.call(connect)
        yield


@pytest.mark.parametrize("family", [0, 1], ids=["IPv4", "IPv6"])
async def test_pod_that_fills_connection_tracking_keeps_its_live_connections(
    c: Node, b: Node, monkeypatch: pytest.MonkeyPatch, family: int
) -> None:
    # This node is in no other test, because the pod stays held back for a few seconds.
    (hostile, victim), server = c.pods, b.pods[0]
    far = (server.ip, server.ip6)[family]
    holder = Holder(hostile.record.attachment.addresses[family].to_bytes(), has_opened=True)
    pods = Pods(frozenset(), c.inputs.options.universes)
    node = RouterNode(Settings(ipalloc_range=pods.universes))
    c.netns.run("conntrack", "-F")

    async def stages_after_check(capacity: int) -> list[int]:
        used, _ = c.netns.call(sysctl.tracking_load)
        monkeypatch.setattr(c.kernel.tracking, "load", lambda: (used, capacity))
        crowding = Crowding(node, c.kernel, LimitReport(node))
        await crowding.check()
        crowding.close()
        census = c.kernel.tracking.census(pods)
        _, closed, *others, live = (census[holder, stage] for stage in Stage)
        return [closed, sum(others), live]

    with (
        connected(hostile, server, far, live=100, closed=200),
        packets.udp_socket(hostile.netns, family=packets.family_of(far)) as sender,
    ):
        for port in range(20_000, 20_100):
            sender.sendto(b"one more", (far, port))
        assert c.kernel.tracking.census(pods)[holder, Stage.RECENT] > 0
        assert hostile.ping(far)

        assert await stages_after_check(1000) == [200, 101, 100]
        assert await stages_after_check(420) == [93, 101, 100]
        assert await stages_after_check(200) == [0, 50, 100]
        assert hostile.ping(far)
        assert await stages_after_check(100) == [0, 25, 100]

    assert not hostile.ping(far)
    assert victim.ping(far)


@pytest.mark.parametrize("family", [Family.IPV4, Family.IPV6], ids=str)
def test_held_back_pod_cannot_open_connections(a: Node, b: Node, family: Family) -> None:
    hostile, victim = a.pods
    address = hostile.record.attachment.addresses[0 if family is Family.IPV4 else 1]
    far = b.pods[0].ip if family is Family.IPV4 else b.pods[0].ip6
    assert hostile.ping(far)

    # Twice, because the address is already in the set the second time.
    for _ in range(2):
        a.netns.call(lambda: a.kernel.hold_back([address], HELD_BACK))
    assert not hostile.ping(far)
    assert victim.ping(far)
    assert a.netns.call(a.kernel.dropped)["connections"] > 0

    a.forget_rule("new_from", "@held_back")
    assert hostile.ping(far)
