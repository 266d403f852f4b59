"""Router and npc beside stand-ins for Weave Net, flannel and Calico."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import grpc
import pytest

from tests.lab.encryption.encrypted_lab import WITH_SLEEVE, is_encrypted, sleeve, wait
from tests.lab.kubernetes import passes
from tests.lab.migration.two_networks import TwoNetworks, finish, sh, status, two_networks
from tests.lab.multicast.members import assert_groups_work
from tests.migration.old_host import RANGES
from tests.waiting import wait_until
from weave.router.v1 import router_pb2 as pb
from weave_lab import Node, Pod
from weave_lab.traffic import Talk

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

OLD = ("old-web-n1", "old-db-n1", "old-db-n2", "old-other-n2")
NEW = ("new-db-n1", "new-web-n2")
KINDS = ("weave", "flannel", "calico")
FAST = {
    "WEAVE_FAST_PATH": "auto",
    "WEAVE_FAST_PATH_DELAY": "1s",
    "WEAVE_PROGRAMS": str(Path(__file__).parents[3] / "services/router/bpf/build/flow_cache.o"),
}
OF_OLD = re.compile(
    r"(?i)cali|192\.168\.|flannel|cni0|10\.244\.|10\.32\."
    r"|(?-i:WEAVE|Weave)|weave[ :]|datapath|0x20000"
)
# The Services, our bridge by its hardware address, and our routes.
OURS = re.compile("DNAT|0e:ee:ee:ee:ee:01|proto 84")


def old_state(node: Node) -> list[str]:
    shown = sh(node, "ip -br link; ip route; iptables-save; iptables-legacy-save")
    return [line for line in shown.splitlines() if OF_OLD.search(line) and not OURS.search(line)]


def start_both(both: TwoNetworks) -> None:
    both.start_old()
    both.add(*OLD)
    both.start_new()
    both.add(*NEW)


def talking(both: TwoNetworks, client: str, server: str) -> Talk:
    talk = Talk(both.pods[server], both.pods[client])
    both.stack.callback(talk.abandon)
    return talk


@pytest.mark.parametrize(
    "kind", ["weave", "calico", pytest.param("flannel", marks=pytest.mark.nightly)]
)
def test_pods_keep_connections_sources_and_policies_through_a_migration(kind: str) -> None:
    with two_networks(kind) as both:
        n1 = both.lab.node("n1")
        both.start_old()
        both.add(*OLD)
        before, talks = old_state(n1), [talking(both, "old-web-n1", "old-db-n2")]

        both.start_new()
        both.add(*NEW)
        both.wait_right()
        assert old_state(n1) == before
        # The old agent gets its ports and its log group again.
        both.start_old()
        assert not status(n1).problems
        assert f"Migration: from {RANGES[kind]}" in sh(n1, "weave status; weave verify")
        why = sh(n1, "weave why default/new-db-n1 default/old-other-n2 8000")
        assert "is in the old network" in why
        assert "the connection works" in why
        between_old = n1.exec(["weave", "why", "default/old-web-n1", "default/old-db-n1"])
        assert "is in the old network" in between_old.stderr
        with pytest.raises(grpc.RpcError, match="is still set"):
            finish(n1)

        talks += [
            talking(both, "old-web-n1", "new-web-n2"),
            talking(both, "new-web-n2", "old-db-n1"),
        ]
        both.unset_option()
        with pytest.raises(grpc.RpcError, match="still has pods"):
            finish(n1)
        both.wait_right()
        assert [talk.stop().error for talk in talks] == ["", "", ""]

        both.delete("old")
        both.stop_old()
        for node in both.lab.nodes():
            wait_until(lambda node=node: not finish(node).left)
            assert old_state(node) == []
            assert "keep_source" not in sh(node, "nft list table inet weave")
            assert not status(node).migration_from
            assert finish(node) == pb.FinishMigrationResponse()
        both.wait_right()


@pytest.mark.parametrize("kind", KINDS)
def test_networks_reach_each_other_on_a_strict_host(kind: str) -> None:
    with two_networks(kind) as both:
        for node in both.lab.nodes():
            sh(node, "sysctl net.ipv4.conf.all.rp_filter=1 net.ipv4.conf.default.rp_filter=1")
            sh(node, "iptables -P FORWARD DROP")

        # After a reboot, the old agent may be the second to start.
        both.start_new()
        both.start_old()
        both.add(*OLD, *NEW)

        both.wait_right()


def test_networks_reach_each_other_with_encryption() -> None:
    with two_networks(
        "weave", {"WEAVE_PASSWORD": "a long secret of the migration", **WITH_SLEEVE}
    ) as both:
        for node in both.lab.nodes():
            both.stack.enter_context(sleeve(node))

        start_both(both)

        wait(both.lab, is_encrypted)
        both.wait_right()


def test_networks_reach_each_other_while_weave_net_is_in_sleeve_mode():
    with two_networks("weave") as both:
        both.start_old(others="--sleeve")
        both.add(*OLD)
        both.start_new()
        both.add(*NEW)
        both.wait_right()

        both.stop_old()
        assert not passes(both.pods["new-web-n2"], both.pods["old-db-n1"])
        assert passes(both.pods["new-web-n2"], both.pods["new-db-n1"])

        both.start_old(others="--sleeve")
        both.wait_right()


def test_new_pod_does_not_reach_the_tunnels_of_the_old_network():
    with two_networks("flannel") as both:
        start_both(both)
        pod, n1 = both.pods["new-web-n2"], both.lab.node("n1")
        ports = 4789, 8472, 9999
        rules = "ip protocol 4 counter; " + "".join(f"udp dport {n} counter; " for n in ports)
        hook = "type filter hook input priority 500"
        sh(n1, f"nft 'table ip seen {{ chain tunnels {{ {hook}; {rules}}}; }}'")

        ipip = (
            f"from socket import *; socket(AF_INET, SOCK_RAW, 4).sendto(b'x', ({n1.address!r}, 0))"
        )
        for sender in (pod, both.pods["new-db-n1"]):
            sh(sender, f'{sys.executable} -c "{ipip}"')
        for port in ports:
            sh(pod, f"bash -c 'echo >/dev/udp/{n1.address}/{port}'")

        wait_until(lambda: "9999 counter packets 1" in sh(n1, "nft list table ip seen"))
        counts = re.findall(r"packets (\d+)", sh(n1, "nft list table ip seen"))
        assert counts == ["0", "0", "0", "1"]


def test_networks_reach_each_other_through_a_relay() -> None:
    with two_networks("weave", nodes=3) as both:
        n1, n2, _ = both.lab.nodes()
        for near, far in ((n1, n2), (n2, n1)):
            sh(near, f"iptables -A INPUT -s {far.address} -p udp --dport 6793:6796 -j DROP")

        start_both(both)

        wait_until(lambda: all(any(p.via for p in status(node).paths) for node in (n1, n2)))
        both.wait_right()


@pytest.mark.parametrize("kind", ["weave", "calico"])
def test_networks_reach_each_other_with_the_fast_path(kind: str) -> None:
    with two_networks(kind, FAST) as both:
        for node in both.lab.nodes():
            sh(node, "iptables -P FORWARD DROP")
        start_both(both)
        talks = talking(both, "new-web-n2", "new-db-n1"), talking(both, "old-web-n1", "new-web-n2")

        wait(both.lab, lambda found: found.fast_path.sent > 0 and found.fast_path.received > 0)

        both.wait_right()
        assert [talk.stop().error for talk in talks] == ["", ""]


@pytest.mark.parametrize("kind", KINDS)
def test_networks_reach_each_other_on_direct_paths(kind: str) -> None:
    with two_networks(kind, {"WEAVE_DIRECT": "true"}) as both:
        start_both(both)
        if kind == "calico":
            both.start_old(others="--mode CrossSubnet")
        if kind == "flannel":
            # Its backend host-gw.
            n1, n2 = both.lab.nodes()
            sh(n1, f"ip route replace 10.244.2.0/24 via {n2.address}")
            sh(n2, f"ip route replace 10.244.1.0/24 via {n1.address}")

        wait(both.lab, lambda found: [p.kind for p in found.paths] == [pb.PATH_KIND_DIRECT])

        both.wait_right()


def test_packets_to_old_pods_stay_off_the_uplink_without_the_old_route() -> None:
    def counted(chain: str) -> int:
        return int(re.findall(r"packets (\d+)", sh(n1, f"nft list chain ip seen {chain}"))[0])

    with two_networks("weave") as both:
        n1, n2 = both.lab.nodes()
        both.start_new()
        both.add("new-web-n1")
        sh(n1, f"ip route replace default via {n2.address}")
        for name, hook in (("sent", "prerouting"), ("left", "postrouting")):
            rules = f"type filter hook {hook} priority 500; ip daddr 10.32.2.2 counter;"
            sh(n1, f"nft 'table ip seen {{ chain {name} {{ {rules} }}; }}'")

        both.pods["new-web-n1"].exec(["ping", "-c1", "-W1", "10.32.2.2"])

        assert (counted("sent"), counted("left")) == (1, 0)


def test_multicast_of_an_old_pod_passes_its_egress_policy() -> None:
    with two_networks("weave") as both:
        start_both(both)
        # The tables for the groups of new pods must leave the old ones alone.
        groups = ("239.1.1.1", "255.255.255.255")
        assert_groups_work(both.pods["new-web-n2"], [both.pods["new-db-n1"]], groups)
        sender, member = both.pods["old-web-n1"], both.pods["old-db-n2"]
        silent = {"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Egress"]}
        both.cluster.put_policy("silent", silent)
        wait_until(lambda: not passes(sender, member))
        # Each pod is a member of 224.0.0.1. This one answers, and the sender takes any ingress.
        sh(member, "sysctl net.ipv4.icmp_echo_ignore_broadcasts=0")
        for node in both.lab.nodes():
            # conntrack does not relate that answer to the request.
            sh(node, "iptables -t mangle -F; iptables -I FORWARD -p icmp -j ACCEPT")

        wait_until(
            lambda: (
                member.address in sender.exec(["ping", "-nc1", "-W1", "-Ieth0", "224.0.0.1"]).stdout
            ),
            30,
        )


def test_guard_drops_sources_that_come_from_the_wrong_device() -> None:
    def spoofed() -> int:
        return int(re.findall(r"packets (\d+)", sh(n1, "nft list counter inet weave spoofed"))[0])

    def send(place: Node | Pod, source: str, target: str) -> None:
        before = spoofed()
        program = (
            "from socket import *; s = socket(type=SOCK_DGRAM);"
            f"s.setsockopt(SOL_IP, IP_TRANSPARENT, 1); s.bind(({both.pods[source].address!r}, 0));"
            f"s.sendto(b'', ({both.pods[target].address!r}, 9))"
        )
        sh(place, f'{sys.executable} -c "{program}"')
        wait_until(lambda: spoofed() > before, state=lambda: (source, target))

    with two_networks("weave") as both:
        n1, n2 = both.lab.nodes()
        start_both(both)
        n2.stop()
        sh(n1, "sysctl net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter=0")
        sh(n2, "nft flush ruleset")
        for name in ("old-db-n1", "new-db-n1"):
            sh(n2, f"ip route add {both.pods[name].address} via {n1.address}")

        send(n2, "new-web-n2", "old-db-n1")
        send(n2, "old-web-n1", "new-db-n1")
        send(both.pods["old-db-n1"], "new-web-n2", "new-db-n1")
        send(both.pods["new-db-n1"], "old-web-n1", "old-db-n1")


@pytest.mark.parametrize("kind", KINDS)
def test_old_network_works_after_an_abandoned_migration(kind: str) -> None:
    with two_networks(kind) as both:
        both.start_old()
        both.add("old-web-n1", "old-db-n2")
        before = [old_state(node) for node in both.lab.nodes()]
        talk = talking(both, "old-web-n1", "old-db-n2")
        both.start_new()

        for node in both.lab.nodes():
            sh(node, "weave reset --force")
            node.stop()
            node.stop("npc")
            sh(node, "weave reset --files")

        assert [old_state(node) for node in both.lab.nodes()] == before
        assert talk.stop().error == ""
        both.add("old-web-n2")
        both.wait_right()


def test_router_refuses_a_wrong_port_and_changes_nothing() -> None:
    with two_networks("weave") as both:
        n1 = both.lab.node("n1")
        both.start_old()
        both.add(*OLD)

        # On a node without our pods, the router first asks gossip for its name.
        n1.launch("gossip", environment=both.option)
        clash = n1.try_out("router", environment={**both.option, "WEAVE_BASE_PORT": "6783"})
        n1.stop("gossip")
        both.start_new()
        both.add(*NEW)
        both.wait_right()
        n1.stop("router")
        n1.stop("npc")
        changes = [n1.try_out("router", environment={"WEAVE_BASE_PORT": p}) for p in ("", "7000")]

        assert "such as WEAVE_BASE_PORT=6793" in clash.stderr
        assert all("uses the base port 6793" in each.stderr for each in changes), changes
        both.wait_right()
        n1.start("router")
        wait_until(lambda: status(n1).ready)
        both.wait_right()
