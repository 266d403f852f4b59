"""Routes and routing rules of the host that come before those to pods. Packets of pods still pass,
or the node names what blocks them."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tests.lab.host_network.test_firewalls import data_path, is_ready
from tests.lab.sharing import DUAL_STACK_RANGES
from tests.tiers import all_at_night
from tests.waiting import wait_until
from weave_lab import Lab, Node, Pod

pytestmark = pytest.mark.lab

RANGES = dict(zip((4, 6), DUAL_STACK_RANGES.split(","), strict=True))
FAMILIES = pytest.mark.parametrize("family", [4, 6])


@pytest.fixture(scope="module")
def lab(dual_stack: Lab) -> Lab:
    return dual_stack


@pytest.fixture(scope="module")
def pods(lab: Lab) -> list[Pod]:
    """Two pods on the node with changed routes, one on the other node."""
    n1, n2 = lab.nodes()
    return [n1.add_pod("a"), n1.add_pod("b"), n2.add_pod("c")]


@pytest.fixture
def host(lab: Lab) -> Iterator[Node]:
    """The first node. Routes and rules that a test adds are removed afterwards."""
    n1 = lab.node("n1")
    yield n1
    for family in (4, 6):
        n1.exec(["ip", f"-{family}", "route", "flush", "table", "100"])
        for rule in ("pref 1000", "lookup 100"):
            n1.exec(["sh", "-c", f"ip -{family} rule del {rule}"])
        for route in routing(n1, family, "route"):
            if route.get("protocol") == "boot" and route["dst"] != "default":
                kind = route.get("type", "")
                run(n1, f"ip -{family} route del {kind} {route['dst']}")
    wait_until(lambda: is_ready(n1))


def all_talk(pods: list[Pod], family: int = 4) -> bool:
    return all(reaches(a, b, family) for a in pods for b in pods if a is not b)


def reaches(source: Pod, target: Pod, family: int) -> bool:
    ping = ["ping", "-n", "-c1", "-W1", address_of(target, family)]
    return source.exec(ping).returncode == 0


def address_of(pod: Pod, family: int) -> str:
    return next(address for address in pod.addresses if (":" in address) == (family == 6))


def run(node: Node, script: str) -> str:
    done = node.exec(["sh", "-ec", script])
    assert done.returncode == 0, done.stderr
    return done.stdout


def routing(node: Node, family: int, what: str) -> list[dict[str, str]]:
    found: list[dict[str, str]] = json.loads(run(node, f"ip -{family} -j -d {what} show"))
    return found


def peer_route(node: Node, family: int) -> str:
    """A block of the other node."""
    found = routing(node, family, "route")
    return next(r["dst"] for r in found if r.get("dev", "").startswith("vxlan") and "/" in r["dst"])


@FAMILIES
@pytest.mark.parametrize(
    "kind", all_at_night(["dev lo", "blackhole", "unreachable"], each_push=["blackhole"])
)
def test_pods_reach_a_peer_after_its_route_was_replaced(
    host: Node, pods: list[Pod], family: int, kind: str
) -> None:
    block = peer_route(host, family)
    words = f"{block} dev lo" if kind == "dev lo" else f"{kind} {block}"
    run(host, f"ip -{family} route replace {words}")

    wait_until(lambda: all_talk(pods, family))
    wait_until(lambda: is_ready(host))
    others = (r["dst"] for r in routing(host, family, "route") if r.get("protocol") == "boot")
    assert block in others


@FAMILIES
def test_pods_reach_a_pod_after_its_route_was_replaced(
    host: Node, pods: list[Pod], family: int
) -> None:
    address = address_of(pods[0], family)
    run(host, f"ip -{family} route replace {address} dev lo")

    wait_until(lambda: all_talk(pods, family))


@FAMILIES
@pytest.mark.parametrize("selector", ["from", "to"])
def test_pods_pass_a_routing_rule_that_leads_elsewhere(
    host: Node, pods: list[Pod], family: int, selector: str
) -> None:
    run(host, f"ip -{family} route add default dev lo table 100")
    run(host, f"ip -{family} rule add {selector} {RANGES[family]} lookup 100 pref 1000")

    wait_until(lambda: all_talk(pods, family))
    wait_until(lambda: is_ready(host))


def test_pods_pass_a_routing_rule_that_refuses_them(host: Node, pods: list[Pod]) -> None:
    run(host, f"ip rule add unreachable to {RANGES[4]} pref 1000")

    wait_until(lambda: all_talk(pods))


def test_new_pod_gets_its_route_despite_a_host_route(host: Node, pods: list[Pod]) -> None:
    run(host, f"ip route replace {peer_route(host, 4)} dev lo")
    wait_until(lambda: all_talk(pods))

    more = host.add_pod("d")

    wait_until(lambda: all_talk([*pods, more]))
    host.delete_pod("d")


def test_status_names_a_routing_rule_that_comes_first(host: Node, pods: list[Pod]) -> None:
    run(host, "ip route add default dev lo table 100")
    run(host, f"ip rule add to {RANGES[4]} lookup 100 pref 0")

    wait_until(lambda: "give the rule a preference above 1" in data_path(host))
    assert not is_ready(host)


def test_restarted_router_keeps_pods_connected_despite_a_host_route(
    host: Node, pods: list[Pod]
) -> None:
    run(host, f"ip route replace {peer_route(host, 4)} dev lo")
    wait_until(lambda: all_talk(pods))
    host.kill("router")
    host.start("router")

    script = f"ping -n -q -c40 -i.05 -W1 {address_of(pods[2], 4)}"
    assert " 0% packet loss" in pods[0].exec(["sh", "-c", script]).stdout
    host.wait_ready()
    assert "Drift" not in run(host, "weave status")
