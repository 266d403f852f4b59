"""Ordinary loads pass the limits for each pod, and status names a pod that hits one.

The real programs come from `scripts/install-debian-packages loads`.
"""

from __future__ import annotations

import contextlib
import json
import re
import subprocess
import sys

import pytest

from tests.kernel import packets, streams
from tests.lab.encryption.encrypted_lab import wire
from tests.lab.kubernetes import cluster_with_npc
from tests.lab.multicast.members import DUAL_STACK, joined, shell
from tests.waiting import wait_until
from weave_lab.groups import PORT, GroupSocket

pytestmark = pytest.mark.lab

OUTSIDE = "10.99.0.254", "fd99::254"
SERVICE = "10.96.0.10", "fd00:96::10"
GROUP = "239.1.7.1", "ff15::71"
FAMILIES = pytest.mark.parametrize("family", [0, 1], ids=["IPv4", "IPv6"])
TABLE_SIZE = "/proc/sys/net/netfilter/nf_conntrack_max"
LIMITS = ("fragments", "neighbours", "connections", "joins", "broadcasts")

_NGINX = """daemon off; master_process off; user root; pid /run/{name}.pid; error_log stderr;
events {{ worker_connections 900; }}
http {{ access_log off; keepalive_requests 100000; {body} }}"""
# Holds connections and asks through each for a page. After a line of input it asks again.
_HOLDER = """
import http.client, sys
held = [http.client.HTTPConnection(sys.argv[1], 8080, timeout=5) for _ in range(100)]
def ask(each):
    try:
        each.request("GET", "/")
        return each.getresponse().read() == b"ok"
    except (OSError, http.client.HTTPException):
        return False
print(sum(map(ask, held)), flush=True)
input()
print(sum(map(ask, held)), flush=True)
"""


@pytest.fixture(scope="module")
def made():
    with cluster_with_npc("t-loads", 2, DUAL_STACK) as cluster:
        ingress = [{"ports": [{"protocol": "UDP", "port": PORT}, {"protocol": "TCP"}]}]
        selector = {"matchLabels": {"app": "guarded"}}
        cluster.put_policy("ports", {"podSelector": selector, "ingress": ingress})
        yield cluster


@pytest.fixture(scope="module")
def source(made):
    return made.add_pod("n1", "source", "web")


@pytest.fixture(scope="module")
def free(made):
    return made.add_pod("n2", "free", "web")


@pytest.fixture(scope="module")
def guarded(made, source):
    """A policy selects it, and a Service leads to it."""
    pod = made.add_pod("n2", "guarded", "guarded")
    rules = [
        f"{ip} daddr {service} dnat {ip} to {address};"
        for ip, service, address in zip(("ip", "ip6"), SERVICE, pod.addresses, strict=True)
    ]
    chain = f"type nat hook prerouting priority -100; {' '.join(rules)}"
    shell(source.node, f"nft 'table inet services {{ chain c {{ {chain} }}; }}'")
    return pod


def dropped(made):
    """The packets that the limits of all nodes have dropped."""
    listed = "".join(shell(node, "nft list counters table inet weave") for node in made.lab.nodes())
    counted = re.findall(r"counter (\w+) {\s+packets (\d+)", listed)
    return sum(int(count) for name, count in counted if name in LIMITS)


def problems(node):
    return "\n".join(re.findall(r"Problem: (.*)", shell(node, "weave status")))


@contextlib.contextmanager
def running(command):
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as made:
        try:
            yield made
        finally:
            made.kill()


@contextlib.contextmanager
def table_of(node, entries, tmp_path):
    """The whole machine shares the real size, so only the services of one node see this one."""
    (tmp_path / "size").write_text(f"{entries}\n")
    shell(node, f"conntrack -F; mount --bind {tmp_path}/size {TABLE_SIZE}")
    try:
        yield
    finally:
        shell(node, f"umount -l {TABLE_SIZE}; conntrack -F")


def nginx(tmp_path, name, body):
    (tmp_path / name).write_text(_NGINX.format(name=name, body=body).replace("/run", str(tmp_path)))
    return ["nginx", "-e", "stderr", "-c", str(tmp_path / name)]


def answers(place, url):
    return place.exec(["curl", "-gsm1", url]).stdout == "ok"


def host(address):
    return f"[{address}]" if ":" in address else address


@FAMILIES
@pytest.mark.parametrize("target", ["pod", "policy", "service", "outside", "group"])
def test_stream_of_100_mbit_loses_nothing(made, source, free, guarded, family, target):
    with contextlib.ExitStack() as stack:
        sender = stack.enter_context(GroupSocket(source, GROUP[family]))
        pod = free if target == "pod" else guarded
        address = {"service": SERVICE, "outside": OUTSIDE, "group": GROUP}.get(
            target, pod.addresses
        )
        if target == "outside":
            receiver = stack.enter_context(packets.udp_socket(wire(made.lab), PORT, sender.family))
        elif target == "group":
            (receiver,) = stack.enter_context(joined(GROUP[family], [pod]))
        else:
            receiver = stack.enter_context(GroupSocket(pod, GROUP[family]))
            receiver.bind(("", PORT))
        ends = sender, (address[family], PORT), receiver
        wait_until(lambda: streams.lost(*ends, 1, size=1, rate=85) == 0)

        assert streams.lost(*ends, 4) == 0


@FAMILIES
@pytest.mark.parametrize("size", [1472, 60000])
def test_iperf3_streams_through_a_service(made, source, guarded, family, size):
    before = dropped(made)
    with running([*guarded.enter(), "iperf3", "-s", "-1", f"-p{PORT}", "--forceflush"]) as server:
        server.stdout.readline()
        command = f"iperf3 -J -u -b100M -l{size} -t5 -p{PORT} -c {SERVICE[family]}"
        result = json.loads(shell(source, command))["end"]["sum"]

    # On a busy machine the socket of the server overflows, so the counters decide.
    assert dropped(made) == before
    assert result["packets"] > 2 * result["lost_packets"]


@FAMILIES
def test_busy_proxy_keeps_its_connections_while_closed_ones_fill_the_table(made, family, tmp_path):
    proxy, outside = made.add_pod("n1", f"proxy{family}", "web"), wire(made.lab)
    backend = f"http://{host(OUTSIDE[family])}:8080"
    server = 'server { listen 8080; listen [::]:8080; keepalive_timeout 600; return 200 "ok"; }'
    # Without `keepalive`, nginx opens a connection for each request.
    passing = f"server {{ listen 80; location / {{ proxy_pass {backend}; }} }}"
    # At most 500 requests a second, which is 32,000 for a table of the usual size.
    (tmp_path / "pace").write_text("function delay() return 8 end")
    url, before = f"http://{proxy.address}/", dropped(made)
    with (
        running(outside.command(*nginx(tmp_path, "backend", server))),
        running([*proxy.enter(), *nginx(tmp_path, "proxy", passing)]),
        table_of(proxy.node, 4096, tmp_path),
    ):
        client = made.add_pod("n2", f"client{family}", "web")
        wait_until(lambda: answers(client, url))
        with running([*proxy.enter(), sys.executable, "-c", _HOLDER, OUTSIDE[family]]) as holder:
            assert holder.stdout.readline() == "100\n"
            requests, reports = 0, ""
            while requests < 8192:
                reports += (
                    report := shell(
                        client, f"wrk -s {tmp_path}/pace -t1 -c4 -d3s --timeout 5s {url}"
                    )
                )
                requests += int(re.findall(r"(\d+) requests in", report)[0])
                assert dropped(made) == before

            assert holder.communicate("\n")[0] == "100\n"
        assert "responses: " not in reports, reports
        assert "Socket errors" not in reports
        assert re.search(f"default/proxy{family}.*nf_conntrack_max", problems(proxy.node))


@FAMILIES
def test_dns_server_answers_all_queries_while_they_fill_the_table(made, source, family, tmp_path):
    """Each forwarded query has its own port, and each fourth answer is two fragments."""
    resolver, outside = made.add_pod("n2", f"dns{family}", "web"), wire(made.lab)
    common = ["dnsmasq", "-k", "-C/dev/null", "--no-resolv", "--no-hosts", "--pid-file="]
    common += ["-uroot", "-P4096"]
    record = "--txt-record=large.test," + ",".join(["x" * 240] * 6)
    # dnsmasq would join queries for the same name.
    names = (f"n{number}.test A" if number % 4 else "large.test TXT" for number in range(8000))
    (tmp_path / "queries").write_text("\n".join(names) + "\n")
    address, before = resolver.addresses[family], dropped(made)
    ask = f"dnsperf -s {address} -d {tmp_path}/queries -e -q 40"
    with (
        running(outside.command(*common, "--address=/test/192.0.2.1")),
        running([*resolver.enter(), *common, "-c0", record, f"--server={OUTSIDE[family]}"]),
        table_of(resolver.node, 4096, tmp_path),
    ):
        wait_until(lambda: "lost:         0 " in source.exec(f"{ask} -l1 -Q8 -t1".split()).stdout)

        report = source.exec(f"{ask} -n1 -Q 700".split(), timeout_s=240).stdout

        assert "NOERROR 8000 (100.00%)" in report, report
        assert dropped(made) == before
        assert f"default/dns{family}" in problems(resolver.node)


@FAMILIES
def test_pod_that_fills_the_table_is_held_back_and_named(made, source, free, family, tmp_path):
    greedy, address = made.add_pod("n1", f"greedy{family}", "web"), free.addresses[family]
    holder = (
        "import socket, sys\n"
        "held = [socket.create_connection((sys.argv[1], 81)) for _ in range(930)]\n"
        "print(flush=True); input()"
    )
    server = "import socket; s = socket.create_server(('', 81), family=10, dualstack_ipv6=True, "
    server += "backlog=2000); print(flush=True); input()"
    ping = ["ping", "-c1", "-W1", address]
    with running([*free.enter(), sys.executable, "-c", server]) as listening:
        listening.stdout.readline()
        with running([*greedy.enter(), sys.executable, "-c", holder, address]) as holding:
            holding.stdout.readline()
            (tmp_path / "size").write_text("1000\n")
            shell(greedy.node, f"mount --bind {tmp_path}/size {TABLE_SIZE}")
            try:
                named = f"default/greedy{family} .*WEAVE_CONNTRACK_LIMIT"
                wait_until(lambda: re.search(named, problems(greedy.node)))

                assert greedy.exec(ping).returncode == 1
                assert source.exec(ping).returncode == 0
            finally:
                shell(greedy.node, f"umount -l {TABLE_SIZE}; conntrack -F")


def test_stream_loses_nothing_beside_a_pod_that_leaves_fragments_incomplete(made, source, guarded):
    """The hostile pod also completes some datagrams, so only the router can tell it apart."""
    hostile = made.add_pod("n1", "hostile", "web")
    flood = (
        "import socket, struct, sys\n"
        "raw = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)\n"
        "whole, to = socket.socket(type=socket.SOCK_DGRAM), sys.argv[1]\n"
        "for n in range(1, 4_000_000):\n"
        "    head = struct.pack('!BBHHHBBH4x', 0x45, 0, 0, n % 65535 + 1, 0x2000, 64, 200, 0)\n"
        "    raw.sendto(head + socket.inet_aton(to) + bytes(1360), (to, 0))\n"
        "    if n % 200 == 0: whole.sendto(bytes(2000), (to, 9))\n"
    )
    with (
        GroupSocket(source, GROUP[0]) as sender,
        GroupSocket(guarded, GROUP[0]) as receiver,
        running([*hostile.enter(), sys.executable, "-c", flood, OUTSIDE[0]]),
    ):
        receiver.bind(("", PORT))

        assert streams.lost(sender, (SERVICE[0], PORT), receiver, 6) == 0
        wait_until(lambda: re.search("default/hostile .*incomplete", problems(source.node)))
    assert "default/source" not in problems(source.node)


def test_pod_that_scans_the_network_of_its_node_is_named(made):
    scanner = made.add_pod("n2", "scanner", "web")
    with GroupSocket(scanner, GROUP[1]) as sender:
        for number in range(1500):
            sender.sendto(b"scan", (f"fd99::2:{number}", 9))
    entries = shell(scanner.node, "ip -6 neigh; ip -6 neigh flush dev eth0 nud incomplete")

    assert 600 < entries.count("fd99::2:") < 800
    wait_until(lambda: re.search("default/scanner .*gc_thresh3", problems(scanner.node)))
