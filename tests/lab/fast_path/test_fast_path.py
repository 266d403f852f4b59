"""Packets of known connections bypass the firewall, and each rule still applies (docs/adr/0022)."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.lab.spaces import connected, exchange
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node, Pod
from weave_lab.traffic import Talk, transfer

pytestmark = [pytest.mark.lab, pytest.mark.long]

PROGRAMS = Path(__file__).parents[3] / "services/router/bpf/build/flow_cache.o"
PROGRAMS_OF_DEVICE = """
import socket, sys
from weave_netlink.socket import NetlinkSocket
from weave_router.features.fast_path.kernel.library import Library
from weave_router.features.fast_path.kernel.places import Clsact, Tcx
tcx, index = Tcx(Library()), socket.if_nametoindex(sys.argv[1])
print(Clsact(NetlinkSocket()).at(index).count + (tcx.at(index).count if tcx.is_possible() else 0))
"""
ON = {
    "WEAVE_FAST_PATH": "auto",
    "WEAVE_FAST_PATH_DELAY": "1s",
    "WEAVE_PROGRAMS": str(PROGRAMS),
}
SIZE = 64 << 20
LIMIT = ("rate", "1gbit", "burst", "1mb", "latency", "50ms")
# The router looks at the devices after a change, otherwise once a minute.
SOON_S = 60.0
# kube-proxy has this rule.
INVALID = "ct state invalid counter drop"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab.up(LabSpec(name="t-fast", nodes=2, environment=ON)) as made:
        for node in made.nodes():
            rule(node, "proxy", INVALID)
        yield made


@pytest.fixture(scope="module")
def pods(lab: Lab) -> list[Pod]:
    """Two on the first node, one on the second."""
    n1, n2 = lab.nodes()
    return [n1.add_pod("a"), n1.add_pod("b"), n2.add_pod("c")]


def rule(node: Node, name: str, text: str) -> None:
    """A firewall of another program that sees each forwarded packet."""
    chain = f"chain seen {{ type filter hook forward priority 0; {text}; }}"
    added = node.exec(["nft", f"table inet {name} {{ {chain}; }}"])
    assert not added.stderr


def forwarded(node, name):
    """The packets that the counter at the end of such a firewall has seen."""
    listed = json.loads(node.exec(["nft", "-j", f"list table inet {name}"]).stdout)
    return int(listed["nftables"][-1]["rule"]["expr"][-1]["counter"]["packets"])


def fast_path(node: Node) -> dict[str, Any]:
    """As `weave report` shows it."""
    answer = json.loads(node.exec(["weave", "report"]).stdout)
    found: dict[str, Any] = answer["Router"]["DataPath"]["FastPath"]
    return found


def uses(node: Node, counter: str, work: Callable[[], object]) -> None:
    """Fails unless packets use the fast path during this work."""
    before = fast_path(node)[counter]

    def has_counted() -> bool:
        # A quick machine can finish before the router has admitted the connection.
        work()
        return bool(fast_path(node)[counter] > before + 100)

    wait_until(has_counted, SOON_S)


def test_data_between_nodes_arrives_unchanged(lab: Lab, pods: list[Pod]) -> None:
    near, _, far = pods
    n1, n2 = lab.nodes()
    wait_until(lambda: not fast_path(n1)["Reason"] and not fast_path(n2)["Reason"], SOON_S)

    uses(n1, "Received", lambda: transfer(far, near, SIZE))
    uses(n1, "Sent", lambda: transfer(near, far, SIZE))


def test_data_between_pods_of_a_node_arrives_unchanged(lab: Lab, pods: list[Pod]) -> None:
    uses(lab.node("n1"), "Local", lambda: transfer(pods[0], pods[1], SIZE))


def test_no_packet_is_invalid_for_connection_tracking(lab: Lab, pods: list[Pod]) -> None:
    transfer(pods[2], pods[0], 3 * SIZE)

    for node in lab.nodes():
        listed = node.exec(["nft", "list", "table", "inet", "proxy"]).stdout
        assert "counter packets 0 bytes 0 drop" in listed


@pytest.mark.parametrize("target", [1, 2], ids=["same node", "other node"])
def test_a_new_rule_stops_a_connection(lab: Lab, pods: list[Pod], target: int) -> None:
    n1 = lab.node("n1")
    talk = Talk(pods[target], pods[0])
    time.sleep(1)
    rule(n1, "wall", f"ip saddr {pods[0].address} drop")
    time.sleep(1)
    n1.exec(["nft", "delete table inet wall"])

    count = talk.stop()

    assert not count.error
    # A lease is 0.1 s.
    assert count.longest_s > 0.8


def test_a_rule_appended_behind_ours_stops_a_connection(lab: Lab, pods: list[Pod]) -> None:
    n1 = lab.node("n1")
    rule(n1, "wall", "policy drop")
    wait_until(lambda: "weave-net" in n1.exec(["nft", "list table inet wall"]).stdout)
    before = fast_path(n1)["Sent"]
    talk = Talk(pods[2], pods[0])
    wait_until(lambda: fast_path(n1)["Sent"] > before, SOON_S)

    n1.exec(["nft", f"add rule inet wall seen ip saddr {pods[0].address} counter drop"])
    wait_until(lambda: "packets 0 " not in n1.exec(["nft", "list table inet wall"]).stdout)
    time.sleep(1)
    n1.exec(["nft", "delete table inet wall"])

    assert talk.stop().longest_s > 0.8


@pytest.mark.parametrize("direction", ["in", "out"])
def test_a_new_policy_of_ipsec_stops_a_connection(
    lab: Lab, pods: list[Pod], direction: str
) -> None:
    """The host demands encryption, and no key exists."""
    n1 = lab.node("n1")
    talk = Talk(pods[2], pods[0])
    tunnel = ["dir", direction, "proto", "udp", "dport", "6784"]
    time.sleep(1)
    added = n1.exec(["ip", "xfrm", "policy", "add", *tunnel, "tmpl", "proto", "esp"])
    time.sleep(1)
    n1.exec(["ip", "xfrm", "policy", "delete", *tunnel])

    count = talk.stop()

    assert not added.stderr
    assert not count.error
    assert count.longest_s > 0.8


def test_connections_survive_the_end_of_all_services(lab: Lab, pods: list[Pod]) -> None:
    n1 = lab.node("n1")
    talk = Talk(pods[2], pods[0])
    n1.kill("all")
    transfer(pods[2], pods[0], SIZE)
    n1.start("all")
    n1.wait_ready()

    assert not talk.stop().error
    wait_until(lambda: not fast_path(n1)["Reason"], SOON_S)
    uses(n1, "Sent", lambda: transfer(pods[0], pods[2], SIZE))


def test_no_packet_uses_it_while_it_is_switched_off(lab: Lab, pods: list[Pod]) -> None:
    n1 = lab.node("n1")
    assert not n1.exec(["weave", "fastpath", "off"]).stderr
    before = fast_path(n1)

    transfer(pods[2], pods[0], SIZE)

    assert fast_path(n1) == before
    assert not n1.exec(["weave", "fastpath", "on"]).stderr
    uses(n1, "Received", lambda: transfer(pods[2], pods[0], SIZE))


def test_a_port_with_a_limit_is_left_alone(lab: Lab, pods: list[Pod]) -> None:
    """The CNI plugin `bandwidth` sets such limits."""
    n1 = lab.node("n1")
    port = host_port(n1, pods[1])
    wait_until(lambda: programs(n1, port) > 0, SOON_S)

    n1.exec(["tc", "qdisc", "add", "dev", port, "root", "tbf", *LIMIT])

    # A question for the status would make the router look at the devices.
    wait_until(lambda: not programs(n1, port), SOON_S)
    assert port in fast_path(n1)["LeftAlone"]

    n1.exec(["tc", "qdisc", "del", "dev", port, "root"])
    wait_until(lambda: programs(n1, port) > 0, SOON_S)


def test_nothing_is_left_when_it_is_switched_off(lab: Lab, pods: list[Pod]) -> None:
    n2 = lab.node("n2")
    with connected(pods[2], pods[0], pods[0].address, 7000, 7000) as (near, far):
        # Much more than connection tracking expects between two packets that it sees.
        until = time.monotonic() + 3
        while time.monotonic() < until:
            exchange(near, far)

        n2.stop("router")
        n2.start("router", environment={"WEAVE_FAST_PATH": "off"})
        n2.wait_ready()
        wait_until(lambda: not programs(n2, "eth0"), SOON_S)

        exchange(near, far)

    assert fast_path(n2)["Reason"]
    tracking = "net.netfilter.nf_conntrack_tcp_ignore_invalid_rst"
    assert n2.exec(["sysctl", "-n", tracking]).stdout.strip() == "0"
    assert "0x00200000" not in n2.exec(["nft", "list", "table", "inet", "weave"]).stdout


def test_reset_removes_the_programs(lab: Lab) -> None:
    n1 = lab.node("n1")
    assert programs(n1, "eth0")

    n1.exec(["weave", "reset", "--force"])

    assert not programs(n1, "eth0")


def test_running_pods_follow_when_the_chart_turns_it_on_and_off():
    """The chart gives up the MTU's reserve for the fast path, and a running pod keeps its MTU."""
    off = {"WEAVE_FAST_PATH": "off", "WEAVE_RESERVE_MTU": "true"}
    on = ON | {"WEAVE_RESERVE_MTU": "false"}

    def roll_out(variables):
        for node in lab.nodes():
            node.stop("router")
            node.start("router", environment=variables)
            node.wait_ready()
            exchange(*held)

    def mtu(pod):
        return json.loads(pod.exec(["ip", "-json", "link", "show", "eth0"]).stdout)[0]["mtu"]

    with Lab.up(LabSpec(name="t-fast-later", nodes=2, environment=off)) as lab:
        n1 = lab.node("n1")
        old = [node.add_pod("old") for node in lab.nodes()]
        with connected(*old, old[1].address, 7000, 7000) as held:
            roll_out(on)
            new = [node.add_pod("new") for node in lab.nodes()]
            assert [mtu(old[0]), mtu(new[0])] == [1390, 1450]

            uses(n1, "Sent", lambda: transfer(old[0], old[1], SIZE))
            uses(n1, "Received", lambda: transfer(new[1], old[0], SIZE))
            uses(n1, "Local", lambda: transfer(new[0], old[0], SIZE))

        with connected(*new, new[1].address, 7000, 7000) as held:
            exchange(*held)
            roll_out(off)


def programs(node: Node, device: str) -> int:
    """The number of programs of the router at a device."""
    listed = node.exec([sys.executable, "-c", PROGRAMS_OF_DEVICE, device])
    assert not listed.stderr
    return int(listed.stdout)


def host_port(node: Node, pod: Pod) -> str:
    """The device of a pod on its node."""
    links = json.loads(pod.exec(["ip", "-json", "link", "show", "dev", "eth0"]).stdout)
    index = links[0]["link_index"]
    listed = json.loads(node.exec(["ip", "-json", "link"]).stdout)
    return next(str(link["ifname"]) for link in listed if link["ifindex"] == index)
