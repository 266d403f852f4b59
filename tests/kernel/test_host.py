"""Routes and devices that the host has before the router starts, or gets later."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kernel.namespaces import Netns, netns
from tests.kernel.process.running import attach, attachment, facts, node, pod, root, running
from tests.kernel.router_process import RouterProcess
from tests.kernel.stand_ins import Facts
from tests.kernel.test_router_paths import until
from weave.router.v1 import router_pb2 as pb

# Fixtures.
__all__ = ["facts", "node", "pod", "root"]

pytestmark = pytest.mark.kernel

BRIDGE = "ip link add br-x type bridge; ip link set br-x up"
# The devices that Weave Net 2.8 leaves on a host.
OLD_WEAVE = """
ip link add weave type bridge; ip addr add 10.32.0.1/12 dev weave; ip link set weave up
ip link add vethwe-bridge type veth peer name vethwe-datapath
ip link set vethwe-bridge master weave
ip link add vxlan-6784 type vxlan external dstport 6784; ip link set vxlan-6784 up
"""
# The rules as iptables creates them.
OLD_RULES = """
table ip nat {
  chain WEAVE { ip saddr != 10.32.0.0/12 ip daddr 10.32.0.0/12 masquerade; }
  chain KUBE { return; }
  chain POSTROUTING { type nat hook postrouting priority 100; jump KUBE; jump WEAVE; }
}
table ip filter {
  chain WEAVE-NPC-DEFAULT { accept; }
  chain WEAVE-NPC { jump WEAVE-NPC-DEFAULT; }
  chain FORWARD { type filter hook forward priority 0; oifname "weave" jump WEAVE-NPC; }
}
"""


def devices(node: Netns) -> dict[str, tuple[str, list[str]]]:
    """The hardware address and the IPv4 addresses of each device."""
    return {
        device["ifname"]: (
            device["address"],
            [each["local"] for each in device["addr_info"] if each["family"] == "inet"],
        )
        for device in node.ip_json("addr")
    }


@pytest.mark.parametrize(
    ("command", "route"),
    [
        ("ip addr add 10.44.250.1/16 dev br-x", "10.44.0.0/16"),
        ("ip addr add 10.44.250.1/8 dev br-x", "10.0.0.0/8"),
        (
            "ip route add 10.44.0.0/24 dev br-x table 77; ip rule add lookup 77 pref 100",
            "10.44.0.0/24",
        ),
    ],
)
async def test_router_reports_a_later_overlap_and_still_starts(
    node: Netns, root: Path, facts: Facts, command: str, route: str
) -> None:
    words = f"Network 10.32.0.0/12 overlaps with existing route {route} on host by br-x"
    async with running(node, root, facts) as (router, stub):
        node.run("sh", "-ec", f"{BRIDGE}; {command}")
        await until(lambda: words in router.log)
        status = await stub.GetStatus(pb.GetStatusRequest())
        assert [problem.kind for problem in status.problems] == ["route-overlap"]

        router.kill()
        router.start()
        await router.ready(stub)
        assert router.log.count(words) == 2

        node.run("ip", "link", "del", "br-x")
        await until(lambda: f"solved: {words}" in router.log)


async def test_router_takes_over_a_host_without_pods_of_weave_net(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    node.run("sh", "-ec", OLD_WEAVE)
    node.run("nft", OLD_RULES)
    async with running(node, root, facts) as (router, stub):
        await attach(stub, attachment(pod))

        assert pod.ping("10.32.0.1")
        assert not node.succeeds("ip", "link", "show", "vethwe-bridge")
        for name in ("weave", "vxlan-6784", "vethwe-bridge"):
            assert router.log.count(f"a device that Weave Net left: {name}\n") == 1
        assert "refused" not in router.log
        for name in ("ip nat WEAVE", "ip filter WEAVE-NPC", "ip filter WEAVE-NPC-DEFAULT"):
            assert f"removed a chain that Weave Net left: {name}\n" in router.log
        rules = node.run("nft", "list", "ruleset")
        assert "WEAVE" not in rules
        assert "jump KUBE" in rules


async def test_router_changes_nothing_on_a_host_with_pods_of_weave_net(
    node: Netns, root: Path, facts: Facts
) -> None:
    with netns("old-pod") as old:
        end = ["type", "veth", "peer", "name", "eth0", "netns", old.name]
        node.run("sh", "-ec", OLD_WEAVE)
        node.run("ip", "link", "add", "vethweplabc1234", *end)
        before = devices(node)
        router = RouterProcess(node, root)
        router.prepare()
        router.start()
        assert router.process is not None

        assert router.process.wait(20) == 1
        assert "Weave Net still has pods on this host (vethweplabc1234)" in router.log
        assert devices(node) == before


async def test_running_router_keeps_devices_of_weave_net(
    node: Netns, root: Path, facts: Facts
) -> None:
    """Weave Net starts while the router runs."""
    async with running(node, root, facts) as (router, stub):
        node.run("ip", "link", "add", "vethweplabc1234", "type", "veth", "peer", "name", "far")
        node.run("ip", "route", "del", "10.40.0.0/13")
        await until(lambda: "repaired: route 10.40.0.0/13" in router.log)

        assert node.succeeds("ip", "link", "show", "vethweplabc1234")
        assert (await stub.GetStatus(pb.GetStatusRequest())).ready
