"""In mode `on`, a node that has lost its nftables rules and its routes sends no plaintext."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import replace

import pytest

from tests.debian_kernel.encrypted_nodes import set_mode
from tests.debian_kernel.pings import PATIENCE_S, reaches
from tests.debian_kernel.underlay import captured
from tests.kernel import packets
from tests.kernel.cluster import UNIVERSE4, UNIVERSE6, Cluster, Node
from tests.sleeve.nodes import encrypting_nodes
from tests.waiting import wait_until
from weave_model.prefix import Family, Prefix
from weave_router.core.encryption import Mode
from weave_router.core.planner import precedence
from weave_router.core.state import LAST_PREFERENCE

pytestmark = pytest.mark.kernel

MARK = b"plaintext-of-a-pod"
GATEWAYS = {"-4": "10.99.0.254", "-6": "fd99::254"}
WIDER = "10.0.0.0/10", "fd00::/16"
FLUSH4, FLUSH6 = f"ip route flush root {UNIVERSE4}", f"ip -6 route flush root {UNIVERSE6}"
FLUSH_ALL = "for f in -4 -6; do ip $f route flush table all proto 84; done"
LOSSES = {
    "all routes": FLUSH_ALL,
    # The other family still enters the VXLAN device, whose own packets have lost their route.
    "IPv4 routes": FLUSH4,
    "IPv6 routes": FLUSH6,
    # networkd removes all routing rules but those of the kernel.
    "routes and routing rules": f"{FLUSH_ALL}; ip rule flush proto 84; ip -6 rule flush proto 84",
}
_COUNT = """flush ruleset
table inet count {
  counter arrived { }
  chain in { type filter hook prerouting priority 0; udp dport 9 counter name arrived; }
}"""


@pytest.fixture(scope="module", params=[False, True], ids=["IPv4", "IPv6"])
def made(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with encrypting_nodes(underlay6=request.param) as (nodes, _):
        add_default_routes(nodes)
        yield nodes


@pytest.fixture
def nodes(made: Cluster) -> Iterator[Cluster]:
    """Two nodes in mode `on`. The tests disturb the second one."""
    for node in made.nodes:
        set_mode(node, Mode.ON)
    disturbed = made.nodes[1]
    before = disturbed.inputs
    yield made
    disturbed.inputs = before
    for family in GATEWAYS:
        disturbed.netns.run("ip", family, "rule", "flush", "proto", "static")
        disturbed.netns.run("ip", family, "route", "flush", "table", "all", "proto", "static")
    made.reconcile()


def add_default_routes(nodes: Cluster) -> None:
    """The nodes have one for IPv4."""
    nodes.switch.run("ip", "addr", "add", f"{GATEWAYS['-6']}/64", "dev", "sw", "nodad")
    for node in nodes.nodes:
        node.netns.run("ip", "route", "add", "default", "via", GATEWAYS["-6"])


def add_host_rule(node: Node, rule: str, family: Family) -> None:
    node.netns.run("ip", f"-{family}", "rule", "add", *rule.split(), "proto", "static")


def add_host_route(node: Node, destination: str, more: str = "", rule: str = "") -> None:
    """A route through the gateway, and perhaps a routing rule. The router follows them."""
    prefix = Prefix.parse(destination)
    family = f"-{prefix.family}"
    route = f"{destination} via {GATEWAYS[family]} proto static {more}"
    node.netns.run("ip", family, "route", "add", *route.split())
    if rule:
        add_host_rule(node, rule, prefix.family)
    universes = UNIVERSE4, UNIVERSE6
    found = precedence.relevant(universes, node.netns.call(node.kernel.foreign_routes))
    separated = precedence.outranked(universes, found)
    node.inputs = replace(node.inputs, host_routes=found, separated=separated)
    # The second round completes a separate table.
    node.reconcile()
    node.reconcile()


def leaked_frames(nodes: Cluster, loss: str) -> list[bytes]:
    """What the underlay shows of datagrams to and from the second node after this loss."""
    a, b = nodes.nodes
    (far,), (near,) = a.pods, b.pods
    assert reaches(near, far.ip)
    assert reaches(near, far.ip6)
    b.netns.run("nft", _COUNT)
    b.netns.run("sh", "-ec", loss)

    def arrived() -> int:
        listed = b.netns.run("nft", "list counter inet count arrived")
        return int(listed.split("packets ")[1].split()[0])

    with captured(nodes.switch) as frames:
        for source, target in ((near, far), (far, near)):
            for address in (target.ip, target.ip6):
                packets.send_datagram(source.netns, address, 9, MARK)
        for address in (far.ip, far.ip6):
            with contextlib.suppress(OSError):
                packets.send_datagram(b.netns, address, 9, MARK)
        wait_until(lambda: arrived() >= 4, PATIENCE_S, state=arrived)
        # A datagram could wait for the gateway's address.
        assert all(b.netns.ping(each, count=1) for each in GATEWAYS.values())
    return [each for each in frames if MARK in each]


def gateway_to(node: Node, address: str) -> str:
    (route,) = node.netns.ip_json("route", "get", address)
    return str(route["gateway"])


@pytest.mark.parametrize("loss", LOSSES)
def test_no_packet_takes_the_default_route(nodes: Cluster, loss: str) -> None:
    assert leaked_frames(nodes, LOSSES[loss]) == []


def test_permissive_node_leaves_the_default_route_open(nodes: Cluster) -> None:
    set_mode(nodes.nodes[1], Mode.PERMISSIVE)

    assert leaked_frames(nodes, FLUSH_ALL) != []


@pytest.mark.parametrize(
    ("destinations", "more", "rule"),
    [
        (WIDER, "", ""),
        ((str(UNIVERSE4), str(UNIVERSE6)), "metric 2000", ""),
        (WIDER, "table 52", "pref 100 lookup 52"),
    ],
    ids=["wider", "equal", "earlier table"],
)
def test_no_packet_takes_a_route_of_the_host_for_the_whole_range(
    nodes: Cluster, destinations: tuple[str, ...], more: str, rule: str
) -> None:
    for destination in destinations:
        add_host_route(nodes.nodes[1], destination, more, rule)

    assert leaked_frames(nodes, LOSSES["routes and routing rules"]) == []


@pytest.mark.parametrize("rule", ["lookup main", "lookup main suppress_prefixlength 0"])
def test_no_packet_takes_a_route_at_or_after_an_earlier_lookup_of_the_main_table(
    nodes: Cluster, rule: str
) -> None:
    """wg-quick has the second rule, and after it one for its own table."""
    for destination in WIDER:
        add_host_rule(nodes.nodes[1], f"pref 90 {rule}", Prefix.parse(destination).family)
        add_host_route(nodes.nodes[1], destination, "table 52", "pref 100 lookup 52")

    assert leaked_frames(nodes, FLUSH_ALL) == []


def test_pods_stay_connected_when_the_host_looks_its_own_addresses_up_late(nodes: Cluster) -> None:
    """Hosts with VRFs often move that rule."""
    a, b = nodes.nodes
    move = "for f in -4 -6; do ip $f rule add pref {} lookup local; ip $f rule del pref {}; done"
    b.netns.run("sh", "-ec", move.format(32765, "0 lookup local"))
    b.reconcile()

    is_reached = reaches(a.pods[0], b.pods[0].ip6) and reaches(a.pods[0], b.overlay)

    b.netns.run("sh", "-ec", move.format(0, "32765 lookup local"))
    assert is_reached


@pytest.mark.parametrize("has_vpn", [False, True])
@pytest.mark.parametrize(
    ("more", "rule"),
    [("", ""), ("table 52", "pref 100 lookup 52"), ("table 52", "pref 32765 lookup 52")],
)
def test_host_keeps_its_network_inside_the_range(
    nodes: Cluster, more: str, rule: str, has_vpn: bool
) -> None:
    node = nodes.nodes[1]
    add_host_route(node, "10.47.0.0/16", more, rule)
    if has_vpn:
        add_host_route(node, WIDER[0], "table 52", "pref 200 lookup 52")

    assert gateway_to(node, "10.47.0.1") == GATEWAYS["-4"]


def test_host_keeps_its_route_to_services_inside_the_range(nodes: Cluster) -> None:
    node = nodes.nodes[1]
    node.inputs = replace(node.inputs, services=(Prefix.parse("10.47.0.0/24"),))
    node.reconcile()

    assert gateway_to(node, "10.47.0.1") == GATEWAYS["-4"]


@pytest.mark.parametrize("preference", [32765, LAST_PREFERENCE])
def test_loss_of_one_routing_rule_cuts_no_pod_off(nodes: Cluster, preference: int) -> None:
    a, b = nodes.nodes
    for family in Family:
        b.netns.run("ip", f"-{family}", "rule", "delete", "pref", str(preference))

    assert reaches(b.pods[0], a.pods[0].ip)
    assert reaches(b.pods[0], a.pods[0].ip6)
    assert len(b.reconcile()) == len(Family)
    assert b.reconcile() == []


def test_reset_removes_the_routing_rules(a: Node) -> None:
    def listed() -> str:
        return a.netns.run("sh", "-c", "ip rule; ip -6 rule")

    before = listed()
    a.options(encryption=Mode.ON)
    assert listed() != before

    assert a.netns.call(a.kernel.reset) == []
    assert listed() == before
