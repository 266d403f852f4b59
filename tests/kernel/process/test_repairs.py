"""The router as a process repairs what other programs and pods change."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.kernel.namespaces import Netns
from tests.kernel.stand_ins import Facts
from weave.router.v1 import router_pb2 as pb
from weave_router.core import naming

if TYPE_CHECKING:
    from weave.router.v1.router_pb2_grpc import RouterAsyncStub
from tests.kernel.process.running import (
    OTHER,
    attach,
    attachment,
    facts,
    key,
    node,
    pod,
    root,
    running,
    until,
)

__all__ = ["facts", "node", "pod", "root"]
pytestmark = pytest.mark.kernel

NODE_MUTATIONS = {
    "route to the pod": "ip route del 10.32.0.2",
    "route to a peer": "ip route del 10.40.0.0/13",
    "unreachable rest": "ip route del unreachable 10.32.0.0/12",
    "rule of a former range": "ip rule add to 10.77.0.0/16 lookup 6784 pref 1 protocol 84",
    "overlay address": "ip addr del 10.32.0.1/32 dev vxlan-6784",
    "extra overlay address": "ip addr add 10.32.0.77/32 dev weave",
    "tunnel down": "ip link set vxlan-6784 down",
    "tunnel MTU": "ip link set vxlan-6784 mtu 1300",
    "tunnel gone": "ip link del vxlan-6784",
    "bridge gone": "ip link del weave",
    "host end down": "ip link set {link} down",
    "host end MTU": "ip link set {link} mtu 1300",
    "host end moved to a bridge": "ip link set {link} master weave",
    "group of the host end": "ip link set {link} group default",
    "group of the tunnel": "ip link set vxlan-6784 group default",
    "neighbour of the pod": "ip neigh del 10.32.0.2 dev {link}",
    "peer's neighbour": "ip neigh del 10.99.0.2 dev vxlan-6784",
    "forwarding entry": "bridge fdb del {mac} dev vxlan-6784 dst 10.99.0.2",
    "table": "nft delete table inet weave",
    "rules": "nft flush chain inet weave guard",
    "binding": "nft flush set inet weave bindings4",
    "forwarding switch": "sysctl -q net.ipv4.ip_forward=0",
    "forwarding of the host end": "sysctl -q net.ipv4.conf.{link}.forwarding=0",
    "forwarding of the tunnel": "sysctl -q net.ipv4.conf.vxlan-6784.forwarding=0",
    "filter of the tunnel": "sysctl -q net.ipv4.conf.vxlan-6784.rp_filter=1",
    "IPv6 of the tunnel": "sysctl -q net.ipv6.conf.vxlan-6784.disable_ipv6=1",
    "address for probes": "ip -6 addr flush dev vxlan-6784 scope link",
}

POD_MUTATIONS = {
    "pod end down": "ip link set eth0 down",
    "pod address": "ip addr del 10.32.0.2/32 dev eth0",
    "default route": "ip route del default",
    "route to the gateway": "ip route del 169.254.1.1",
    "gateway's neighbour": "ip neigh del 169.254.1.1 dev eth0",
    "pod end gone": "ip link del eth0",
}


async def repaired(stub: RouterAsyncStub, before: int) -> pb.GetStatusResponse:
    """Waits until the router has repaired something. Returns its status."""
    async with asyncio.timeout(2):
        while True:
            status = await stub.GetStatus(pb.GetStatusRequest())
            if status.repairs > before:
                return status
            await asyncio.sleep(0.02)


async def test_tunnel_stays_open_when_the_host_enables_rp_filter(
    node: Netns, root: Path, facts: Facts
) -> None:
    """The kernel reports this change, so the router needs no full read."""

    def tunnel_filter() -> str:
        return node.run("sysctl", "-n", "net.ipv4.conf.vxlan-6784.rp_filter").strip()

    async with running(node, root, facts):
        assert tunnel_filter() == "0"
        node.run("sysctl", "-q", "net.ipv4.conf.all.rp_filter=1")
        async with asyncio.timeout(2):
            await until(lambda: tunnel_filter() == "2")
        node.run("sysctl", "-q", "net.ipv4.conf.all.rp_filter=0")
        async with asyncio.timeout(2):
            await until(lambda: tunnel_filter() == "0")


async def test_router_repairs_every_mutation_within_two_seconds(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    """The router also logs its repairs, and the pod can be reached after each one."""
    async with running(node, root, facts) as (router, stub):
        link = (await attach(stub, attachment(pod))).host_interface
        mac = naming.tunnel_mac(OTHER).hex(":")
        mutations = [(node, words) for words in NODE_MUTATIONS.values()]
        mutations += [(pod, words) for words in POD_MUTATIONS.values()]
        repairs = 0
        missed = []
        for space, words in mutations:
            await settled(stub)
            repairs = (await stub.GetStatus(pb.GetStatusRequest())).repairs
            command = words.format(link=link, mac=mac)
            space.run(*command.split())
            try:
                await repaired(stub, repairs)
                async with asyncio.timeout(2):
                    await until(lambda: pod.ping("10.32.0.1", count=1))
            except TimeoutError:
                missed.append(command)

        assert missed == []
        assert "repaired: route 10.40.0.0/13 was missing" in router.log


async def test_pod_stays_connected_after_changing_its_interface(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    """A chained plugin does the same: `tuning` sets both."""
    async with running(node, root, facts) as (_, stub):
        await attach(stub, attachment(pod))
        pod.run("ip", "link", "set", "eth0", "address", "02:00:00:00:00:01", "mtu", "1300")

        async with asyncio.timeout(5):
            await until(lambda: pod.ping("10.32.0.1", count=1))
            await until(lambda: "PERMANENT" in pod.run("ip", "neigh", "show", "169.254.1.1"))
            await until(lambda: "mtu 1300" in node.run("ip", "link", "show", "type", "veth"))
        # The host knows the smaller MTU, so its packets arrive.
        assert node.ping("10.32.0.2", options=["-s", "1400"])
        assert "02:00:00:00:00:01" in pod.run("ip", "link", "show", "eth0")
        check = await stub.Check(pb.CheckRequest(key=key()))
        assert list(check.differences) == []


async def settled(stub: RouterAsyncStub) -> None:
    """Waits until the router repairs nothing more."""
    repairs = -1
    while (status := await stub.GetStatus(pb.GetStatusRequest())).repairs != repairs:
        repairs = status.repairs
        await asyncio.sleep(0.3)


async def test_router_reports_drift_without_repair_when_it_observes(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    async with running(node, root, facts, "--drift=observe") as (_, stub):
        await attach(stub, attachment(pod))
        node.run("ip", "route", "del", "10.40.0.0/13")
        pod.run("ip", "route", "del", "default")

        async with asyncio.timeout(3):
            while True:
                status = await stub.GetStatus(pb.GetStatusRequest())
                texts = [entry.what for entry in status.drift]
                if len(texts) >= 2:
                    break
                await asyncio.sleep(0.02)

        assert sorted(texts) == [
            "route 10.40.0.0/13 was missing",
            "weave/c1/eth0: route is missing instead of 0.0.0.0/0 via 169.254.1.1/32",
        ]
        assert status.repairs == 0
        assert "10.40.0.0/13" not in node.run("ip", "route")
        check = await stub.Check(pb.CheckRequest(key=key()))
        assert sorted(d.expected for d in check.differences) == [
            "0.0.0.0/0 via 169.254.1.1/32",
            "route 10.40.0.0/13",
        ]
        # The router still carries out a change of its inputs.
        await stub.Activate(pb.ActivateRequest(key=key(), generation=7))


async def test_router_follows_a_changed_underlay_mtu(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    async with running(node, root, facts) as (_, stub):
        node.run("ip", "link", "set", "eth0", "mtu", "1400")

        async with asyncio.timeout(2):
            await until(lambda: "mtu 1350" in node.run("ip", "link", "show", "vxlan-6784"))
        answer = await attach(stub, attachment(pod))
        assert answer.mtu == 1350


async def test_router_opens_a_new_dropping_chain_within_two_seconds(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    def has_our_rule() -> bool:
        return "weave-net" in node.run("nft", "list", "table", "ip", "docker")

    async with running(node, root, facts) as (_, stub):
        await attach(stub, attachment(pod))
        chain = "type filter hook forward priority 0; policy drop;"
        node.run("nft", f"table ip docker {{ chain FORWARD {{ {chain} }} ; }}")
        async with asyncio.timeout(2):
            await until(has_our_rule)
        assert pod.ping("10.99.0.2")

        node.run("nft", "flush", "chain", "ip", "docker", "FORWARD")
        async with asyncio.timeout(2):
            await until(has_our_rule)

        node.run("nft", "chain", "ip", "docker", "FORWARD", "{ policy accept; }")
        async with asyncio.timeout(2):
            await until(lambda: not has_our_rule())
