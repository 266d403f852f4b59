"""The guard in difficult cases: foreign rules translate addresses, or change connection tracking.
Or packets pass while the rules are missing.

`traps` shows the purpose of the guard, and that no other part fulfils it.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node, Pod, cluster
from tests.kernel.forgeries import PORT, Forger, arrives_by_tunnel, dnat, other_container
from tests.kernel.namespaces import Netns
from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.planner.peer_path import Path, PathKind

pytestmark = pytest.mark.kernel

OUTSIDER = "10.99.0.200"
SERVICE_PORT = 30080
FOREIGN_NOTRACK = (
    "table inet untracked { chain early { type filter hook prerouting priority -310; "
    "meta l4proto { tcp, udp } notrack; } ; }"
)


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    with cluster(2) as made:
        yield made


@pytest.fixture
def whole(shared: Cluster) -> Iterator[Cluster]:
    yield shared
    shared.reconcile()


@pytest.fixture
def a(whole: Cluster) -> Node:
    return whole.nodes[0]


@pytest.fixture
def b(whole: Cluster) -> Node:
    return whole.nodes[1]


# Tunnel packets of unknown hosts and of other nodes' pods


def test_untracked_tunnel_packets_of_unknown_hosts_are_dropped(
    whole: Cluster, a: Node, b: Node
) -> None:
    def decapsulated() -> bool:
        return arrives_by_tunnel(a, whole.outsider, str(b.pods[0].ip))

    a.foreign(FOREIGN_NOTRACK)
    assert not decapsulated()

    a.forget_rule("mesh_in", "udp dport 6784 drop")
    assert decapsulated()


def test_tunnel_packets_of_unknown_hosts_through_a_service_are_dropped(
    whole: Cluster, a: Node, b: Node
) -> None:
    a.foreign(dnat(f"{a.underlay}:6784", "prerouting", f"udp dport {SERVICE_PORT}"))

    def decapsulated() -> bool:
        return arrives_by_tunnel(a, whole.outsider, str(b.pods[0].ip), port=SERVICE_PORT)

    assert not decapsulated()

    a.forget_rule("mesh_in", "udp dport 6784 drop")
    assert decapsulated()


@pytest.mark.parametrize("is_tracked", [True, False])
def test_pods_cannot_send_into_a_tunnel_at_the_overlay_address(
    a: Node, b: Node, *, is_tracked: bool
) -> None:
    """The overlay address is in the block of the node, like the addresses of pods."""

    def decapsulated() -> bool:
        return arrives_by_tunnel(b, a.pods[0].netns, a.pods[1].ip, address=b.overlay)

    if not is_tracked:
        b.foreign(FOREIGN_NOTRACK)
    assert not decapsulated()

    b.forget_rule("mesh_in", "goto mesh_ports")
    b.forget_rule("mesh_in", "udp dport 6784 drop")
    assert decapsulated()


def test_pods_cannot_reach_mesh_ports_on_a_direct_path(a: Node, b: Node) -> None:
    a.route(b, Path(PathKind.DIRECT, link="eth0"))
    b.route(a, Path(PathKind.DIRECT, link="eth0"))

    def arrives() -> bool:
        return _arrives(a.pods[0].netns, b.overlay, 6785, b.netns)

    assert not arrives()
    assert a.pods[0].ping(b.pods[0].ip)

    b.forget_rule("mesh_in", "saddr @remote4 goto mesh_ports")
    assert arrives()


@pytest.mark.parametrize("where", ["prerouting", "output"])
def test_tunnel_works_when_a_foreign_rule_sets_a_tracking_zone(
    a: Node, b: Node, where: str
) -> None:
    """The kernel tracks a packet that has a connection tracking template, despite `notrack`."""
    b.foreign(
        f"table inet zone {{ chain early {{ type filter hook {where} priority -310; "
        "ct zone set 5; } ; }"
    )

    assert a.pods[0].ping(b.pods[0].ip)


# Packets from pods of this node to tunnels of other nodes


def test_pods_cannot_reach_mesh_ports_of_their_node_through_a_service(a: Node) -> None:
    a.foreign(dnat(f"{a.underlay}:6785", "prerouting", f"udp dport {SERVICE_PORT}"))

    def arrives() -> bool:
        return _arrives(a.pods[0].netns, a.underlay, SERVICE_PORT, a.netns, 6785)

    assert not arrives()

    a.forget_rule("mesh_in", "goto mesh_ports")
    assert arrives()


def test_other_containers_cannot_send_into_a_tunnel(a: Node, b: Node) -> None:
    """Their runtime masquerades their packets, which then come from a peer."""
    a.forget_rule("guard_fwd", "jump mesh_fwd")
    with other_container(a) as container:

        def decapsulated() -> bool:
            return arrives_by_tunnel(b, container, a.pods[1].ip)

        assert not decapsulated()

        a.forget_rule("new_out", "udp dport 6783-6784 drop")
        assert decapsulated()


def test_pods_cannot_send_into_a_tunnel_through_a_rewritten_port(a: Node, b: Node) -> None:
    """Connection tracking does not know this translation."""
    a.forget_rule("guard_fwd", "jump mesh_fwd")
    pod = a.pods[0]
    a.foreign(
        "table inet mangle { chain early { type filter hook prerouting priority -250; "
        f"ip saddr {pod.ip} udp dport {SERVICE_PORT} udp dport set 6784; }} ; }}"
    )

    def decapsulated() -> bool:
        return arrives_by_tunnel(b, pod.netns, a.pods[1].ip, port=SERVICE_PORT)

    assert not decapsulated()

    a.forget_rule("new_out", "daddr @peers4 goto mesh_ports")
    a.forget_rule("new_out", "ip ttl > 30 udp dport")
    a.forget_rule("new_out", "udp dport 6783-6784 drop")
    assert decapsulated()


def test_pods_of_other_nodes_cannot_reach_mesh_ports_through_a_service(a: Node, b: Node) -> None:
    b.foreign(
        dnat(
            f"{a.underlay}:6785",
            "prerouting",
            f"udp dport {SERVICE_PORT}",
            masquerade=f"ip daddr {a.underlay} masquerade",
        )
    )

    def arrives() -> bool:
        return _arrives(a.pods[0].netns, b.overlay, SERVICE_PORT, a.netns, 6785)

    assert not arrives()

    b.forget_rule("new_out", "ip saddr @remote4")
    assert arrives()


def test_forbidden_connection_opened_without_rules_ends_when_rules_load(
    whole: Cluster, a: Node, b: Node
) -> None:
    a.foreign(
        dnat(
            f"{b.underlay}:6784",
            "prerouting",
            f"udp dport {SERVICE_PORT}",
            masquerade="udp dport 6784 masquerade",
        )
    )
    with Forger(a.pods[0].netns) as pod:

        def decapsulated() -> bool:
            return pod.arrives(b, a.pods[1].ip, a.underlay, SERVICE_PORT)

        a.netns.run("nft", "delete", "table", "inet", "weave")
        assert decapsulated()

        ended = a.netns.call(a.load_rules_only)
        a.forget_rule("guard_fwd", "jump mesh_fwd")
        assert decapsulated(), "nothing but its end helps"

        assert ended() == 1
        assert not decapsulated()


def test_connection_to_a_mesh_port_ends_when_the_host_becomes_a_peer(
    whole: Cluster, a: Node
) -> None:
    with (
        packets.udp_socket(whole.outsider, 6785) as listener,
        packets.udp_socket(a.pods[0].netns) as pod,
    ):

        def arrives() -> bool:
            pod.sendto(b"still here", (OUTSIDER, 6785))
            return packets.received(listener) is not None

        assert arrives()

        former = a.inputs
        try:
            a.add_peer(OUTSIDER)
            ended = a.netns.call(a.load_rules_only)
            assert arrives(), "nothing but its end helps"

            assert ended() == 1
            assert not arrives()
        finally:
            a.inputs = former


@pytest.mark.parametrize("outside", [OUTSIDER, "fd99::200"])
def test_connection_opened_without_rules_is_masqueraded_when_rules_load(
    whole: Cluster, a: Node, outside: str
) -> None:
    """This happens after a reload of the host's firewall."""
    assert a.netns.ping(outside)
    family = packets.family_of(outside)
    a.foreign(
        "table inet tracks { chain c { type filter hook forward priority 0; "
        "ct state established accept; } ; }"
    )
    with (
        packets.udp_socket(whole.outsider, PORT, family) as listener,
        packets.udp_socket(a.pods[0].netns, family=family) as pod,
    ):

        def seen() -> str:
            pod.sendto(b"still here", (outside, PORT))
            got = packets.received(listener)
            assert got is not None
            return got[1][0]

        a.netns.run("nft", "delete", "table", "inet", "weave")
        assert seen() in (a.pods[0].ip, a.pods[0].ip6)

        ended = a.netns.call(a.load_rules_only)
        assert seen() in (a.pods[0].ip, a.pods[0].ip6), "nothing but its end helps"

        assert ended() >= 1
        assert seen() in (a.underlay, "fd99::1")


# Allowed packets


def test_pods_can_use_mesh_port_numbers_elsewhere(whole: Cluster, a: Node, b: Node) -> None:
    outside, inside = (whole.outsider, OUTSIDER), (b.pods[0].netns, b.pods[0].ip)
    for port, (space, address) in ((6785, outside), (6783, inside), (6784, inside)):
        assert _arrives(a.pods[0].netns, address, port, space)


def test_answers_arrive_at_any_masqueraded_port(whole: Cluster, a: Node) -> None:
    pod = a.pods[0]
    a.foreign(
        "table ip masquerades { chain post { type nat hook postrouting priority 99; "
        f"ip saddr {pod.ip} meta l4proto udp masquerade to :6784; }} ; }}"
    )

    with (
        packets.udp_socket(whole.outsider, PORT) as server,
        packets.udp_socket(pod.netns) as client,
    ):
        client.sendto(b"question", (OUTSIDER, PORT))
        question = packets.received(server)
        assert question is not None
        assert question[1] == (a.underlay, 6784)
        server.sendto(b"answer", question[1])
        assert packets.received(client) is not None


# Devices and their groups


@pytest.mark.parametrize("name", ["pod", "tunnel"])
def test_device_without_its_group_cannot_open_connections(a: Node, b: Node, name: str) -> None:
    near, far = a.pods[0], b.pods[0]
    device = near.record.link if name == "pod" else naming.VXLAN[Family.IPV4]
    source, target = (near, far) if name == "pod" else (far, near)

    a.netns.run("ip", "link", "set", device, "group", "default")
    assert not _reaches(source, target)

    a.forget_rule("new_from", "drop")
    assert _reaches(source, target)

    repaired = a.reconcile()
    assert any("group 0 instead of" in str(operation) for operation in repaired)
    assert _reaches(near, far)
    assert _reaches(far, near)


def _reaches(source: Pod, target: Pod) -> bool:
    return _arrives(source.netns, target.ip, PORT, target.netns)


def _arrives(sender: Netns, address: str, port: int, listener: Netns, listens_on: int = 0) -> bool:
    """Whether a datagram arrives. `listens_on` is the port after a
    translation, 0 for the same one."""
    with packets.udp_socket(listener, listens_on or port) as listening:
        packets.send_datagram(sender, address, port, b"hello")
        return packets.received(listening) is not None
