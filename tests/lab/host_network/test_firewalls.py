"""Firewalls of the host that refuse unknown packets. Packets of pods pass, or the node names the
chain that blocks them."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from tests.tiers import all_at_night
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node, Pod, traffic

pytestmark = [pytest.mark.lab, pytest.mark.long]

# The time limit for a node to notice a block and to find its cause.
LONG_S = 45.0
OUTSIDE = "10.99.0.254"
HOOK = "type filter hook forward priority 0; policy accept; ct state established,related accept;"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab.up(LabSpec(name="t-walls", nodes=2)) as made:
        yield made


@pytest.fixture(scope="module")
def pods(lab: Lab) -> list[Pod]:
    """Two pods on the node with the firewall, one on the other node."""
    n1, n2 = lab.nodes()
    return [n1.add_pod("a"), n1.add_pod("b"), n2.add_pod("c")]


@pytest.fixture
def wall(lab: Lab) -> Iterator[Callable[[str], None]]:
    """Runs commands on the first node. Foreign rules are removed afterwards."""
    n1 = lab.node("n1")

    def run(script: str) -> None:
        done = n1.exec(["sh", "-ec", script])
        assert done.returncode == 0, done.stderr

    yield run
    run(
        "for t in $(nft list tables | grep -v weave | cut -d' ' -f2- | tr ' ' /); do"
        "  nft delete table $(echo $t | tr / ' '); done;"
        "iptables-legacy -P FORWARD ACCEPT; iptables-legacy -F; iptables-legacy -X"
    )
    wait_until(lambda: is_ready(n1))


def data_path(node: Node) -> str:
    """The state of the data path in `weave status`."""
    lines = node.exec(["weave", "status"]).stdout.splitlines()
    return next((line for line in lines if "DataPath: " in line), "")


def is_ready(node: Node) -> bool:
    return data_path(node).endswith("DataPath: ready")


def reaches(source: Pod, target: Pod) -> bool:
    ping = ["ping", "-n", "-c1", "-W1", target.address]
    return source.exec(ping).returncode == 0


def all_talk(pods: list[Pod]) -> bool:
    return all(reaches(a, b) for a in pods for b in pods if a is not b)


def reaches_outside(pod: Pod) -> bool:
    return pod.exec(["ping", "-n", "-c1", "-W1", OUTSIDE]).returncode == 0


WALLS = {
    "last rule rejects": f"nft 'table inet w {{ chain f {{ {HOOK} reject; }} ; }}'",
    "last rule drops": f"nft 'table ip w {{ chain f {{ {HOOK} drop; }} ; }}'",
    "rule behind jumps": (
        "nft 'table inet w { chain deep { drop; } ; chain sub { goto deep; } ; "
        f"chain f {{ {HOOK} jump sub; }} ; }}'"
    ),
    "two chains": (
        f"nft 'table ip w {{ chain f {{ {HOOK} drop; }} ; }}';"
        f"nft 'table inet x {{ chain g {{ {HOOK} reject; }} ; }}'"
    ),
    "iptables": "iptables-nft -A FORWARD -j REJECT",
    "policy drops": f"nft 'table inet w {{ chain f {{ {HOOK.replace('accept', 'drop', 1)} }} ; }}'",
}


@pytest.mark.parametrize(
    "kind",
    all_at_night(WALLS, each_push=["last rule rejects", "rule behind jumps"]),
)
def test_pods_pass_a_firewall_that_refuses_unknown_packets(
    lab: Lab, pods: list[Pod], wall: Callable[[str], None], kind: str
) -> None:
    wall(WALLS[kind])

    wait_until(lambda: all_talk(pods) and reaches_outside(pods[0]))
    wait_until(lambda: is_ready(lab.node("n1")))


@pytest.mark.parametrize("direction", all_at_night(["iifname", "oifname"], each_push=["oifname"]))
def test_status_names_a_rule_that_refuses_tunnels_by_name(
    lab: Lab, pods: list[Pod], wall: Callable[[str], None], direction: str
) -> None:
    rule = f'{direction} "vxlan*" drop'
    hook = "type filter hook forward priority 0; policy accept;"
    wall(f"nft 'table inet w {{ chain f {{ {hook} {rule}; }} ; }}'")

    wait_until(lambda: "chain inet w f refuses" in lab.node("n1").exec(["weave", "status"]).stdout)
    assert not reaches(pods[0], pods[2])


def test_appended_rule_applies_and_status_names_the_changed_chain(
    lab: Lab, pods: list[Pod], wall: Callable[[str], None]
) -> None:
    n1 = lab.node("n1")
    wall("iptables-nft -P FORWARD DROP")
    words = "Firewall: added a rule to chain ip filter FORWARD"
    wait_until(lambda: words in n1.exec(["weave", "status"]).stdout)

    wall(f"iptables-nft -A FORWARD -s {pods[0].address} -j DROP")

    wait_until(lambda: not reaches(pods[0], pods[2]))
    assert all_talk(pods[1:])
    assert is_ready(n1)


def test_pods_pass_the_firewall_during_a_restart_of_the_router(
    lab: Lab, pods: list[Pod], wall: Callable[[str], None]
) -> None:
    wall(WALLS["last rule rejects"])
    wait_until(lambda: all_talk(pods))
    n1 = lab.node("n1")
    n1.kill("router")
    n1.start("router")

    # Ten pings a second. Each has its own identifier, so each is a new connection.
    script = f"for i in $(seq 30); do ping -n -c1 -W1 {pods[2].address} || exit 1; sleep .1; done"
    assert pods[0].exec(["sh", "-c", script]).returncode == 0
    n1.wait_ready()


@pytest.mark.parametrize(
    ("script", "chain"),
    [
        ("iptables-legacy -A FORWARD -j DROP", "iptables-legacy filter FORWARD"),
        (
            "nft 'table ip w { chain f { type filter hook forward priority -150; drop; } ; }'",
            "ip w f",
        ),
    ],
)
def test_all_readiness_reports_name_a_firewall_that_blocks_pods(
    lab: Lab, pods: list[Pod], wall: Callable[[str], None], script: str, chain: str
) -> None:
    n1 = lab.node("n1")
    wall(script)

    words = f"chain {chain} refuses packets of pods"
    wait_until(lambda: words in data_path(n1))
    assert words in n1.exec(["curl", "-s", "localhost:6784/readyz"]).stdout
    assert words in n1.log("router")
    assert f"(refused here by {chain})" in n1.exec(["weave", "status", "connections"]).stdout
    wait_until(lambda: words in n1.exec(["weave", "status"]).stdout.partition("Service: cni")[2])


@pytest.mark.parametrize(
    ("script", "chain"),
    [
        pytest.param(
            "iptables-legacy -A FORWARD -o eth0 -j DROP",
            "iptables-legacy filter FORWARD",
            marks=pytest.mark.nightly,
        ),
        (
            f"nft 'table inet w {{ chain f {{ {HOOK} oifname eth0 reject; }} ; }}'",
            "inet w f",
        ),
        (
            (
                "nft 'table inet w { chain p { type filter hook postrouting priority 0; "
                "oifname eth0 ct state new drop; } ; }'"
            ),
            "inet w p",
        ),
    ],
)
def test_status_names_a_firewall_that_blocks_pods_from_the_outside(
    lab: Lab, pods: list[Pod], wall: Callable[[str], None], script: str, chain: str
) -> None:
    """This may be intended. Pods still reach each other, and the node is ready."""
    n1 = lab.node("n1")
    assert reaches_outside(pods[0])
    # The router forgets that chains with this name refused everything.
    n1.kill("router")
    n1.start("router")
    n1.wait_ready()
    wall(script)

    words = f"chain {chain} refuses packets from pods to the outside"
    wait_until(lambda: words in n1.exec(["weave", "status"]).stdout, LONG_S)
    assert not reaches_outside(pods[0])
    assert is_ready(n1)
    assert all_talk(pods)


BLOCKED = (
    "nft 'table inet fw { chain input { type filter hook input priority 0; policy accept; "
    "udp dport 6784 drop; } ; }'"
)


def test_only_the_node_whose_firewall_refuses_the_tunnel_is_not_ready(
    lab: Lab, pods: list[Pod], wall: Callable[[str], None]
) -> None:
    n1, n2 = lab.nodes()
    wall(BLOCKED)

    wait_until(lambda: "chain inet fw input refuses UDP 6784 from" in data_path(n1), LONG_S)
    assert "Paths: 1 (1 failed)" in n1.exec(["weave", "status"]).stdout
    assert "no answer through the tunnel" in n1.exec(["weave", "status", "connections"]).stdout
    wait_until(lambda: "the peers refuse UDP 6784" in n2.exec(["weave", "status"]).stdout, LONG_S)
    assert is_ready(n2)


def test_node_is_not_ready_until_a_tunnel_works() -> None:
    with Lab.create(LabSpec(name="t-shut", nodes=2)) as made:
        n1, n2 = made.nodes()
        assert n1.exec(["sh", "-c", BLOCKED]).returncode == 0
        for node in (n2, n1):
            node.launch()

        wait_until(lambda: "refuses UDP 6784" in data_path(n1), LONG_S)
        assert "ready: ADD succeeds" not in n1.log("cni-shim")
        assert not list(n1.layout.conf_dir.glob("*weave*"))

        assert n1.exec(["nft", "delete", "table", "inet", "fw"]).returncode == 0
        wait_until(lambda: is_ready(n1))


ICMP = "meta l4proto { icmp, ipv6-icmp }"
REFUSED = {
    "all IPv6": ("ip6", ["input", "output"], "drop"),
    "pings": ("inet", ["input"], "icmp type echo-request drop; icmpv6 type echo-request drop"),
    "all but the mesh": (
        "inet",
        ["input"],
        "ct state established accept; th dport { 6783, 6784 } accept; iifname lo accept; drop",
    ),
}


@pytest.mark.parametrize("kind", all_at_night(REFUSED, each_push=list(REFUSED)[:1]))
def test_path_is_established_when_a_firewall_refuses_probes(kind: str) -> None:
    family, hooks, rules = REFUSED[kind]
    with Lab.create(LabSpec(name="t-mute", nodes=2)) as made:
        n1, n2 = made.nodes()
        for node in (n1, n2):
            for hook in hooks:
                refuse(node, family, hook, rules)
            node.launch()

        wait_until(lambda: is_ready(n1) and is_ready(n2), LONG_S)
        n1.wait_ready()
        n2.wait_ready()
        a, b = n1.add_pod("a"), n2.add_pod("b")
        assert traffic.unreachable_pairs([a, b]) == []
        wait_until(lambda: "established" in connections(n1))

        refuse(n2, "ip", "input", "udp dport 6784 drop")
        wait_until(lambda: "failed" in connections(n1))


def test_path_is_unknown_when_no_probe_can_be_answered() -> None:
    with Lab.create(LabSpec(name="t-deaf", nodes=2)) as made:
        n1, n2 = made.nodes()
        for node in (n1, n2):
            refuse(node, "inet", "output", f"{ICMP} drop")
            node.launch()

        words = "probes are refused by inet fw output"
        wait_until(lambda: words in connections(n1), LONG_S)
        assert "unknown" in connections(n1)
        assert is_ready(n1)
        n1.wait_ready()
        n2.wait_ready()
        a, b = n1.add_pod("a"), n2.add_pod("b")
        assert traffic.unreachable_pairs([a, b]) == []


def refuse(node: Node, family: str, hook: str, rules: str) -> None:
    chain = f"type filter hook {hook} priority 0; policy accept; {rules};"
    done = node.exec(["nft", f"table {family} fw {{ chain {hook} {{ {chain} }} ; }}"])
    assert done.returncode == 0, done.stderr


def connections(node: Node) -> str:
    return node.exec(["weave", "status", "connections"]).stdout


def test_status_names_a_firewall_that_blocks_the_mesh() -> None:
    fw = BLOCKED.replace("udp dport 6784", "tcp dport 6783")
    with Lab.create(LabSpec(name="t-alone", nodes=2)) as made:
        for node in made.nodes():
            assert node.exec(["sh", "-c", fw]).returncode == 0
            node.launch()

        words = "chain inet fw input refuses TCP 6783"
        n1 = made.node("n1")
        wait_until(lambda: words in n1.exec(["weave", "status"]).stdout, 2 * LONG_S)
