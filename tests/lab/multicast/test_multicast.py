"""Multicast and broadcast between pods of three nodes with policies."""

from __future__ import annotations

import contextlib
import re
import socket
import struct
import subprocess
import sys
import threading
from collections.abc import Iterator

import pytest

from tests.lab.kubernetes import PODS, Cluster, cluster_with_npc, pod_object
from tests.lab.multicast.members import (
    DUAL_STACK,
    assert_delivery,
    assert_groups_work,
    assert_heard_once,
    has_objects,
    joined,
    listed,
    new_groups,
    shell,
)
from tests.lab.paths.test_paths import paths
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node, Pod, traffic
from weave_lab.groups import BROADCAST, PORT, GroupSocket
from weave_router.core.settings import Settings
from weave_router.features.multicast.core import rules

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.fixture(scope="module")
def made() -> Iterator[Cluster]:
    with cluster_with_npc("t-cast", 3, DUAL_STACK) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def source(made: Cluster) -> Pod:
    return made.add_pod("n1", "source", "web")


@pytest.fixture(scope="module")
def pods(made: Cluster) -> list[Pod]:
    return [made.add_pod(node.name, f"on-{node.name}", "web") for node in made.lab.nodes()]


def dropped(node: Node, counter: str) -> int:
    return int(shell(node, f"nft list counter inet weave {counter}").split("packets")[1].split()[0])


def entered(node: Node) -> int:
    """The packets that its second VXLAN device has received."""
    return int(shell(node, "grep weave-groups /proc/net/dev").split()[2])


def extra_address(node: Node) -> str:
    return re.findall(r"inet ([\d.]+)", shell(node, "ip address show weave-groups"))[0]


def test_members_get_each_datagram_once(source: Pod, pods: list[Pod]) -> None:
    assert_groups_work(source, pods)

    assert "Problem" not in shell(source.node, "weave status; weave verify; nft list ruleset")


@pytest.mark.parametrize(
    ("group", "level", "option"),
    # 12: IP_RECVTTL
    [
        ("224.0.0.251", socket.SOL_IP, 12),
        ("ff15::2", socket.IPPROTO_IPV6, socket.IPV6_RECVHOPLIMIT),
        ("ff02::fb", socket.IPPROTO_IPV6, socket.IPV6_RECVHOPLIMIT),
    ],
)
def test_members_see_the_sender_and_ttl_255(
    source: Pod, pods: list[Pod], group: str, level: int, option: int
) -> None:
    with GroupSocket(source, group) as sender, joined(group, pods) as members:
        sender.reach(members)
        sender.say(b"x")
        for member in members:
            member.setsockopt(level, option, 1)
            member.settimeout(60)
            _, [(_, _, ttl)], _, origin = member.recvmsg(1, 64)
            assert struct.unpack("i", ttl) == (255,)
            assert origin[0] in source.addresses


def test_any_link_local_source_becomes_the_address_of_the_sender(source, pods):
    group, made_up = "ff02::1:3", "fe80::bad"
    shell(source, f"ip address add {made_up}/64 dev eth0 nodad")
    with GroupSocket(source, group) as sender, joined(group, pods) as members:
        sender.bind((made_up, 0, *sender.target[2:]))
        assert_delivery(sender, members)
        sender.say(b"x")
        for member in members:
            member.settimeout(60)
            assert member.recvfrom(1)[1][0] in source.addresses
    shell(source, f"ip address delete {made_up}/64 dev eth0")


def test_group_of_all_ipv6_nodes_reaches_no_pod(source, pods):
    with (
        GroupSocket(source, "ff02::1") as to_all,
        joined("ff02::1", pods) as everyone,
        GroupSocket(source, "ff02::99") as sender,
        joined("ff02::99", pods) as members,
    ):
        sender.reach(members)
        to_all.say(b"x")
        assert_delivery(sender, members)

        assert not any(any(member.heard()) for member in everyone)


def test_member_on_the_host_is_no_sign_of_spoofing(source, pods):
    """avahi joins its group on each device, and the kernel loops copies back to such a host."""
    group, nodes = "ff02::98", [pod.node for pod in pods]
    with contextlib.ExitStack() as stack:
        sender = stack.enter_context(GroupSocket(source, group))
        members = stack.enter_context(joined(group, pods))
        sender.reach(members)
        hosts = [stack.enter_context(GroupSocket(node, group)) for node in nodes]
        for node, host in zip(nodes, hosts, strict=True):
            host.bind(("::", PORT))
            for index in shell(node, "ip -oneline link | cut -d: -f1").split():
                request = socket.inet_pton(socket.AF_INET6, group) + struct.pack("i", int(index))
                host.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_JOIN_GROUP, request)
        before = [dropped(node, "spoofed") for node in nodes]

        assert_delivery(sender, members)

        assert [dropped(node, "spoofed") for node in nodes] == before
        assert not any(any(host.heard()) for host in hosts)


def test_only_nodes_with_members_get_copies(made: Cluster, source: Pod, pods: list[Pod]) -> None:
    group, (n1, _, n3) = "239.1.2.1", made.lab.nodes()
    with joined(group, [source, pods[1]]) as members:
        with joined(group, pods[2:]):
            wait_until(lambda: listed(n1).get(group) == (1, 2))
            shown = f"{group}\n  pod   {source.address} default/source\n  nodes n2, n3\n"
            assert shown in shell(n1, "weave status multicast")
        wait_until(lambda: listed(n1)[group] == (1, 1))
        with joined(group, [made.add_pod("n3", "brief", "web")]):
            wait_until(lambda: listed(n1)[group] == (1, 2))
            n3.delete_pod("brief")
            wait_until(lambda: listed(n1)[group] == (1, 1))
        before = entered(n3)

        assert_delivery(members[0], members)

        assert entered(n3) == before
    wait_until(lambda: group not in shell(n1, "nft list table ip weave-groups"))


def test_ingress_policies_judge_each_copy(made: Cluster, source: Pod, pods: list[Pod]) -> None:
    guarded = [made.add_pod(node, f"db-{node}", "db") for node in ("n1", "n2")]
    other = made.add_pod("n1", "other", "other")
    ingress = [{"ports": [{"protocol": "UDP", "port": PORT + 1}]}]
    made.put_policy("port", {"podSelector": {"matchLabels": {"app": "db"}}, "ingress": ingress})
    for group in new_groups():
        with GroupSocket(source, group) as allowed, joined(group, guarded) as members:
            assert_delivery(allowed, members)
            assert_groups_work(other, pods, [group])
            assert not any(any(member.heard()) for member in members)
    for group in new_groups():
        with (
            GroupSocket(other, group, PORT + 1) as sender,
            joined(group, guarded, PORT + 1) as ends,
        ):
            assert_delivery(sender, ends)
    for pod in guarded:
        done = pod.node.exec(["weave", "why", "default/other", BROADCAST, str(PORT)])
        assert done.returncode == 1, done.stderr
        assert f"{pod.name} ({pod.address}): ingress denied" in done.stdout
        assert "No fault" in shell(pod.node, f"weave why default/source {BROADCAST} {PORT}")
        assert "denied for a member" in shell(pod.node, "weave policy drops")


def test_policy_holds_for_a_member_without_its_route(made: Cluster, pods: list[Pod]) -> None:
    made.put_policy("closed", {"podSelector": {"matchLabels": {"app": "closed"}}})
    closed, n2 = made.add_pod("n2", "closed", "closed"), made.lab.node("n2")
    with contextlib.ExitStack() as stack:
        # After the sockets are closed, because the new router would inherit them.
        stack.callback(made.lab.start)
        cases = []
        for group in new_groups():
            sender = stack.enter_context(GroupSocket(pods[0], group))
            refusing, hearing = stack.enter_context(joined(group, [closed, pods[1]]))
            wait_until(lambda g=group: g == BROADCAST or listed(n2).get(g, (0, 0))[0] == 2)
            sender.reach([hearing])
            cases.append((sender, refusing, hearing))
        n2.kill("router")

        for address in closed.addresses:
            shell(n2, f"ip route delete {address}")

        for sender, refusing, hearing in cases:
            assert_delivery(sender, [hearing])
            assert not any(refusing.heard())


def test_named_ports_are_those_of_the_member(made: Cluster, pods: list[Pod]) -> None:
    ingress = [{"ports": [{"protocol": "UDP", "port": "news"}]}]
    made.put_policy("news", {"podSelector": {"matchLabels": {"app": "news"}}, "ingress": ingress})
    stranger, readers = made.add_pod("n1", "stranger", "other"), []
    for port in (PORT, PORT + 1):
        name = f"news-{port}"
        raw = pod_object("n2", name, "news")
        named = {"name": "news", "protocol": "UDP", "containerPort": port}
        raw["spec"]["containers"] = [{"ports": [named]}]
        made.request("POST", PODS, raw)
        readers.append(made.lab.node("n2").add_pod(name, f"uid-{name}"))

    for group in new_groups():
        with (
            GroupSocket(stranger, group) as sender,
            joined(group, readers[1:]) as [closed],
            joined(group, [readers[0], *pods]) as members,
        ):
            assert_delivery(sender, members)
            assert not any(closed.heard())


def test_egress_policies_see_the_group(made: Cluster, source: Pod, pods: list[Pod]) -> None:
    egress = [{"to": [{"ipBlock": {"cidr": "239.2.0.0/16"}}, {"podSelector": {}}]}]
    selector = {"matchLabels": {"app": "shy"}}
    made.put_policy("out", {"podSelector": selector, "policyTypes": ["Egress"], "egress": egress})
    shy = made.add_pod("n1", "shy", "shy")
    why = ["weave", "why", "default/shy", BROADCAST, str(PORT)]
    wait_until(lambda: "egress denied" in shy.node.exec(why).stdout)

    assert_groups_work(shy, pods, ["239.2.0.1"])
    assert_reaches_no_group(shy, source, pods)


def test_deny_rule_with_a_named_port_closes_all_groups(made, source, pods):
    api, muted = "/apis/policy.networking.k8s.io", made.add_pod("n1", "muted", "muted")
    subject = {"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": "muted"}}}
    deny = {"action": "Deny", "to": [{"namespaces": {}}]}
    deny["protocols"] = [{"destinationNamedPort": "news"}]
    spec = {"tier": "Admin", "priority": 1, "subject": {"pods": subject}, "egress": [deny]}
    assert_groups_work(muted, pods, ["239.2.0.2"])

    made.request("POST", api, {"metadata": {"name": "v1beta1"}})
    item = {"metadata": {"name": "mute"}, "spec": spec}
    made.request("POST", f"{api}/v1beta1/clusternetworkpolicies", item)

    why = ["weave", "why", "default/muted", BROADCAST, str(PORT)]
    wait_until(lambda: "egress denied by rule 1" in muted.node.exec(why).stdout)
    assert_reaches_no_group(muted, source, pods)


def assert_reaches_no_group(shy, source, pods):
    for group in new_groups():
        with (
            GroupSocket(source, group) as free,
            GroupSocket(shy, group) as sender,
            joined(group, pods) as members,
        ):
            free.reach(members)
            sender.say(b"forbidden")
            free.say(b"allowed")
            assert_heard_once(members, [b"allowed"])


def test_only_peers_reach_the_device(made: Cluster, source: Pod, pods: list[Pod]) -> None:
    n1, n2, _ = made.lab.nodes()
    frame = bytes.fromhex("0800000000000100 ffffffffffff 020000000001 0800") + bytes(64)
    with GroupSocket(source, BROADCAST) as sender, joined(BROADCAST, pods) as members:
        assert_delivery(sender, members)
        before, peer, own = entered(n2), extra_address(n1), extra_address(n2)
        for place in (source, pods[1], n1):
            with GroupSocket(place, BROADCAST) as stranger:
                for address in (own, n2.address):
                    stranger.sendto(frame, (address, rules.PORT))
        for pod in (source, made.add_pod("n2", "forger", "web")):
            with GroupSocket(pod, BROADCAST) as forger:
                forger.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
                forger.bind((peer, 0))
                forger.sendto(frame, (own, rules.PORT))
                forger.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
                forger.say(b"forged")
        with GroupSocket(n1, BROADCAST) as host:
            host.bind((peer, 0))
            # Over the underlay it is refused. Through the overlay the same frame counts.
            host.sendto(frame, (n2.address, rules.PORT))
            host.sendto(frame, (own, rules.PORT))
        sender.say(b"true")

        assert_heard_once(members, [b"true"])
        wait_until(lambda: entered(n2) >= before + 2)
        assert entered(n2) == before + 2
    assert source.exec(["ping", "-c1", "-W1", own]).returncode == 1


def test_groups_of_hosts_and_pods_are_separate(source: Pod, pods: list[Pod]) -> None:
    group = "239.1.3.1"
    with (
        GroupSocket(source, group) as sender,
        joined(group, pods) as members,
        GroupSocket(source.node, group) as host,
        joined(group, [pods[1].node]) as hosts,
    ):
        host.bind((source.node.address, 0))
        sender.reach(members)
        host.reach(hosts)

        host.say(b"host")
        sender.say(b"pod")

        assert_heard_once(members, [b"pod"])
        assert_heard_once(hosts, [b"host"])


def test_limits_hold_back_only_one_pod(made: Cluster, source: Pod, pods: list[Pod]) -> None:
    greedy, n1 = made.add_pod("n1", "greedy", "web"), source.node
    # IGMPv2 sends a report for each join.
    shell(
        greedy, "sysctl net.ipv4.igmp_max_memberships=999 net.ipv4.conf.eth0.force_igmp_version=2"
    )
    with GroupSocket(greedy, BROADCAST, PORT + 2) as sender:
        for number in range(250):
            sender.join(f"239.9.0.{number}")

        def is_limited() -> bool:
            for _ in range(1000):
                sender.say(b"x")
            return dropped(n1, "broadcasts") > 0

        wait_until(is_limited)
        wait_until(lambda: dropped(n1, "joins") > 0)

        assert_groups_work(source, pods)
        refused = f"weave_router_refused_memberships {250 - Settings.group_limit}"
        wait_until(lambda: refused in shell(n1, "curl -s 127.0.0.1:6784/metrics"))
        assert sum(group.startswith("239.9.") for group in listed(n1)) == Settings.group_limit
    named = r"pod default/(\w+) .* WEAVE_(\w+)_LIMIT"
    hit = {("greedy", limit) for limit in ("GROUP", "JOIN", "BROADCAST")}
    wait_until(lambda: {*re.findall(named, shell(n1, "weave status"))} == hit)
    n1.delete_pod("greedy")


def test_full_packets_are_not_limited_as_fragments(source: Pod, pods: list[Pod]) -> None:
    with GroupSocket(source, "239.1.5.1") as sender, joined("239.1.5.1", pods) as members:
        sender.reach(members)
        for _ in range(50):
            sent = [b"%1422d" % number for number in range(100)]
            for datagram in sent:
                sender.say(datagram)
            assert_heard_once(members, sent)


def test_joins_of_others_lose_and_double_nothing(source: Pod, pods: list[Pod]) -> None:
    with GroupSocket(source, "239.1.6.0") as sender, joined("239.1.6.0", pods) as members:
        sender.reach(members)
        for group in (f"239.1.6.{number}" for number in range(1, 11)):
            members[1].join(group)
            while group not in listed(source.node):
                sent = [b"%d" % number for number in range(300)]
                for datagram in sent:
                    sender.say(datagram)
                assert_heard_once(members, sent)


def test_hidden_nodes_carry_groups(source: Pod, pods: list[Pod]) -> None:
    with contextlib.ExitStack() as stack:
        for pod in pods[:2]:
            shell(pod.node, "weave hide")
            stack.callback(shell, pod.node, "weave expose")

        assert_groups_work(source, pods)
        # Each port is another flow, with another outer source port.
        before = entered(pods[1].node)
        with GroupSocket(source, BROADCAST) as sender:
            for port in range(7000, 7100):
                sender.sendto(b"x", (BROADCAST, port))
        wait_until(lambda: entered(pods[1].node) >= before + 100)


def test_restarts_lose_and_double_nothing(made: Cluster, source: Pod, pods: list[Pod]) -> None:
    group, ended = "239.1.4.1", threading.Event()
    sent: list[bytes] = []
    with GroupSocket(source, group) as sender, joined(group, pods) as members:
        sender.reach(members)

        def talk() -> None:
            while not ended.wait(0.02):
                sent.append(b"%d" % len(sent))
                sender.say(sent[-1])

        (thread := threading.Thread(target=talk)).start()
        try:
            nodes = made.lab.nodes()[:2]
            for node in nodes:
                node.kill()
            assert_groups_work(source, pods, [BROADCAST])
            with joined("239.1.4.2", pods):
                made.lab.start()
                wait_until(lambda: all(listed(node).get("239.1.4.2") == (1, 2) for node in nodes))
        finally:
            ended.set()
            thread.join()

        assert_heard_once(members, sent)


def test_relay_without_offloads(made: Cluster, source: Pod, pods: list[Pod]) -> None:
    for node in made.lab.nodes():
        shell(node, "ethtool -K eth0 tx off rx off")
    made.lab.cut("n1", "n3")
    try:
        wait_until(lambda: paths(source.node)["n3"]["Kind"] == "relay")

        assert_groups_work(source, pods)
    finally:
        made.lab.heal("n1", "n3")


def test_objects_exist_from_the_first_use_until_off_or_reset() -> None:
    with Lab.up(LabSpec(name="t-castlife", nodes=2, environment=DUAL_STACK)) as lab:
        n1, n2 = lab.nodes()
        a, b = n1.add_pod("a"), n2.add_pod("b")
        assert not has_objects(n1)
        assert_groups_work(a, [b], [BROADCAST])
        held = f" {extra_address(n2)}/32"

        n2.stop("ipam")
        for path in (n2.layout.state_dir / "ipam").glob("state.db*"):
            path.unlink()
        n2.start("ipam")
        wait_until(lambda: held in n2.exec(["weave", "ps"]).stdout)

        n2.stop("router")
        n2.start("router", environment={"WEAVE_MULTICAST": "false"})
        wait_until(lambda: listed(n1)[BROADCAST] == (1, 0))
        assert not has_objects(n2)
        assert held not in shell(n2, "weave ps")
        assert "turned off" in shell(n2, "weave status multicast")
        assert traffic.unreachable_pairs([a, b]) == []

        shell(n1, "weave reset --force")
        assert not has_objects(n1)


def test_router_runs_when_the_kernel_refuses_multicast() -> None:
    holder = (
        "from weave_router.features.multicast.members import Reports\n"
        "log = Reports(); log.listen(); print(flush=True); open(0).read()"
    )
    with Lab.create(LabSpec(name="t-castless", nodes=1)) as lab:
        node = lab.node("n1")
        command = [*node.enter(), sys.executable, "-c", holder]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
            assert other.stdout is not None
            other.stdout.readline()
            lab.start()

        assert traffic.unreachable_pairs([node.add_pod("a"), node.add_pod("b")]) == []
        assert "NFLOG group 88" in shell(node, "weave status multicast")
        assert "to_group" not in shell(node, "nft list ruleset")


def test_documented_rules_open_a_host_firewall(source: Pod, pods: list[Pod]) -> None:
    wall = """nft 'table inet wall {
        chain i { type filter hook input priority 0; udp dport 6787 accept
            meta l4proto udp udp dport != 6783-6786 drop; }
        chain o { type filter hook output priority 0; udp dport 6787 accept
            oifgroup 8401 accept; oifname "weave-groups" accept
            meta l4proto udp udp dport != 6783-6786 drop; }; }'"""
    with contextlib.ExitStack() as stack:
        for pod in pods[:2]:
            shell(pod.node, wall)
            stack.callback(shell, pod.node, "nft delete table inet wall")

        assert_groups_work(source, pods[:2])
