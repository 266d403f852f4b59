"""The record has each connection of real pods once, whatever else happens on their nodes."""

import contextlib
import datetime as dt
import socket
import threading
from collections import Counter

import pytest

from tests.lab import chart_values
from tests.lab.kubernetes import PODS, cluster_with_npc
from tests.lab.spaces import host, inside
from tests.waiting import wait_until
from weave_cli.record import words
from weave_cli.record.joining import join
from weave_client import Node

pytestmark = [pytest.mark.lab, pytest.mark.long]

PORT, CLOSED, SERVICE = 8000, 8001, "10.96.0.10"
BOTH = {"IPALLOC_RANGE": "10.32.0.0/12,fd00:32::/64"}


@pytest.fixture(scope="module")
def cluster():
    """Only `web` may reach `db`."""
    variables = chart_values.VARIABLES | BOTH
    with cluster_with_npc("t-record", 2, variables, chart_values.put) as made:
        yield made


@pytest.fixture
def recording(cluster):
    turn(cluster, "*")


def turn(cluster, value):
    chart_values.put(cluster.lab, record=value)
    for node in cluster.lab.nodes():
        wait_until(lambda node=node: has_table(node) is bool(value))
    wait_until(lambda: all(",".join(e.namespaces) == value for e in records(cluster)))


def has_table(node):
    return "weave-record" in host(node).run("nft", "list", "tables")


def records(cluster):
    found = []
    for node in cluster.lab.nodes():
        with Node(node.layout.run_dir) as client:
            found.append(client.record(explain=True))
    return found


def links(cluster, source):
    """Connections, blocked and unanswered ones, by destination."""
    return {
        words.place(e.destination, e.protocol, e.port): (e.connections, e.blocked, e.unanswered)
        for e in join(records(cluster)).links
        if e.source.name == source
    }


def expect(cluster, source, wanted):
    with contextlib.suppress(AssertionError, TimeoutError):
        wait_until(lambda: links(cluster, source) == wanted)
    assert links(cluster, source) == wanted


@contextlib.contextmanager
def serving(space):
    """Echoes datagrams, and accepts connections."""
    tcp = space.call(
        lambda: socket.create_server(
            ("::", PORT), family=socket.AF_INET6, backlog=4096, dualstack_ipv6=True
        )
    )
    udp = space.call(lambda: socket.socket(socket.AF_INET6, socket.SOCK_DGRAM))
    udp.bind(("::", PORT))
    accepted = []

    def accept():
        with contextlib.suppress(OSError):
            while True:
                accepted.append(tcp.accept()[0])
                if len(accepted) > 50:
                    accepted.pop().close()

    def echo():
        while (got := udp.recvfrom(100))[0]:
            udp.sendto(*got)

    threads = [threading.Thread(target=each) for each in (accept, echo)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        for each in (tcp, udp):
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
        for thread in threads:
            thread.join()
        for each in (tcp, udp, *accepted):
            each.close()


def call(pod, address, ports, timeout_s=5):
    """The number of each outcome."""

    def work():
        found = Counter()
        for port in ports:
            try:
                socket.create_connection((address, port), timeout_s).close()
                found["connected"] += 1
            except OSError as error:
                found[type(error).__name__] += 1
        return found

    return inside(pod).call(work)


def talk(pod, address, times):
    """Datagrams of one connection."""

    def work():
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as line:
            line.settimeout(5)
            for _ in range(times):
                line.sendto(b"?", (address, PORT))
                assert line.recv(10) == b"?"

    inside(pod).call(work)


def known_everywhere(cluster, *pods):
    for node in cluster.lab.nodes():
        for pod in pods:
            asked = ["weave", "policy", "explain", f"default/{pod.name}", "outside"]
            wait_until(lambda node=node, asked=asked: node.exec(asked).returncode == 0)


def test_connection_that_is_older_than_the_recording_counts(cluster):
    client, server = cluster.add_pod("n1", "pool", "pool"), cluster.add_pod("n2", "old", "old")
    known_everywhere(cluster, client, server)
    refused = cluster.lab.node("n1").exec(["weave", "flows", "--since=1h", "-n", "default"])
    assert (refused.returncode, "networkPolicy.record={default}" in refused.stderr) == (2, True)
    connect = lambda: socket.create_connection((server.address, PORT))  # noqa: E731

    with serving(inside(server)), inside(client).call(connect):
        npc = cluster.lab.node("n1").service_process("npc").pid
        turn(cluster, "default")

        expect(cluster, "pool", {f"default/old:{PORT}": (1, 0, 0)})
    assert cluster.lab.node("n1").service_process("npc").pid == npc


@pytest.mark.usefixtures("recording")
def test_each_connection_counts_once_with_its_outcome(cluster):
    web, guest = cluster.add_pod("n1", "web", "web"), cluster.add_pod("n1", "guest", "guest")
    db, near = cluster.add_pod("n2", "db", "db"), cluster.add_pod("n1", "near", "near")
    known_everywhere(cluster, web, guest, db, near)
    node = host(web.node)
    translate = f"ip daddr {SERVICE} tcp dport 80 dnat to {db.address}:{PORT}"
    node.run(
        "nft",
        f"table ip proxy {{ chain a {{ type nat hook prerouting priority -100; {translate}; }}; }}",
    )

    with serving(inside(db)), serving(inside(near)), serving(node):
        for address in (*db.addresses, *near.addresses):
            assert call(web, address, [PORT] * 300) == {"connected": 300}
            talk(web, address, 5)
        assert call(web, SERVICE, [80] * 7) == {"connected": 7}
        assert call(web, db.address, [CLOSED] * 3) == {"ConnectionRefusedError": 3}
        assert web.exec(["ping", "-c3", "-i0.01", near.address]).returncode == 0
        for address in db.addresses:
            assert call(guest, address, [PORT] * 100, 0.005) == {"TimeoutError": 100}
        # This one repeats its SYN.
        assert call(guest, db.address, [PORT], 1.5) == {"TimeoutError": 1}

    expect(
        cluster,
        "web",
        {
            f"default/db:{PORT}": (607, 0, 0),
            f"default/db:{PORT}/UDP": (2, 0, 0),
            f"default/db:{CLOSED}": (0, 0, 3),
            f"default/near:{PORT}": (600, 0, 0),
            f"default/near:{PORT}/UDP": (2, 0, 0),
            "default/near (ICMP)": (1, 0, 0),
        },
    )
    expect(cluster, "guest", {f"default/db:{PORT}": (0, 201, 0)})
    assert all(link.namespaces for link in join(records(cluster)).links)
    assert {via for e in join(records(cluster)).links for via in e.via} == {SERVICE}
    said = db.node.exec(["weave", "flows", "--since=1h", "--dropped", "--pod=default/guest"])
    [_, row] = said.stdout.splitlines()
    assert row.split()[:5] == ["default/guest", f"default/db:{PORT}", "-", "201", "-"]
    assert "ingress denied: NetworkPolicy default/only-web" in row
    metric = 'weavenpc_blocked_connections_total{direction="ingress",protocol="tcp"} 201.0'
    wait_until(lambda: metric in host(db.node).run("curl", "-s", "http://127.0.0.1:6781/metrics"))
    policy = "kind: NetworkPolicy\napiVersion: networking.k8s.io/v1\nmetadata: {name: closed}\n"
    policy += "spec: {podSelector: {matchLabels: {app: near}}}"
    tried = web.node.exec(["weave", "policy", "dry-run", "-"], stdin=policy).stdout
    assert f"have blocked 600 connections from default/web to default/near:{PORT} since" in tried


@pytest.mark.usefixtures("recording")
def test_job_counts_after_its_pod_is_gone_and_beside_a_port_scan(cluster):
    scanner, store = cluster.add_pod("n1", "scan", "scan"), cluster.add_pod("n2", "store", "store")
    known_everywhere(cluster, scanner, store)

    with serving(inside(store)):
        assert call(scanner, store.address, range(10_000, 50_000)).total() == 40_000
        for number in range(3):
            name = f"backup-2900000{number}-bcdfg"
            labels = {"batch.kubernetes.io/job-name": name[:-6]}
            metadata = {"namespace": "default", "name": name, "uid": name, "labels": labels}
            spec = {"nodeName": "n1", "containers": [{}]}
            cluster.request("POST", PODS, {"metadata": metadata, "spec": spec})
            job = scanner.node.add_pod(name, name)
            assert call(job, store.address, [PORT]) == {"connected": 1}
            job.node.delete_pod(name)
            cluster.request("DELETE", f"{PODS}/{name}", {})

    expect(cluster, "backup", {f"default/store:{PORT}": (3, 0, 0)})
    [own, _] = records(cluster)
    assert sum(e.unanswered for e in own.edges if e.source.name == "scan") == 40_000
    assert len(own.edges) < 300
    assert any("failed attempts of default/scan" in each for each in join([own]).remarks)


@pytest.mark.usefixtures("recording")
def test_kill_loses_nothing_and_a_flush_is_named(cluster):
    client, server = cluster.add_pod("n1", "steady", "x"), cluster.add_pod("n1", "peer", "y")
    node, target = client.node, f"default/peer:{PORT}"

    with serving(inside(server)):
        call(client, server.address, [PORT] * 5)
        expect(cluster, "steady", {target: (5, 0, 0)})
        gaps = records(cluster)[0].gaps
        for number, end in enumerate((node.stop, node.kill), 2):
            end("npc")
            call(client, server.address, [PORT] * 5)
            node.launch("npc")
            node.wait_ready()
            wait_until(lambda: node.exec(["weave", "flows", "--since=1h"]).returncode == 0)
            expect(cluster, "steady", {target: (5 * number, 0, 0)})
        assert len(records(cluster)[0].gaps) == len(gaps)

        saved = host(node).run("nft", "list", "ruleset")
        loaded = node.exec(["nft", "-f", "-"], stdin=f"flush ruleset\n{saved}")
        assert loaded.returncode == 0, loaded.stderr
        wait_until(lambda: len(records(cluster)[0].gaps) == len(gaps) + 1)
        call(client, server.address, [PORT])

    expect(cluster, "steady", {target: (16, 0, 0)})
    assert any(each.startswith("n1 did not record from") for each in join(records(cluster)).remarks)


def test_record_stays_when_recording_is_turned_off(cluster):
    turn(cluster, "other")
    client, server = cluster.add_pod("n1", "private", "x"), cluster.add_pod("n1", "too", "y")
    with serving(inside(server)):
        call(client, server.address, [PORT])
    before = join(records(cluster)).links

    turn(cluster, "")

    assert join(records(cluster)).links == before
    assert links(cluster, "private") == {}
    with Node(client.node.layout.run_dir) as node:
        [*_, (since, until)] = node.record(dt.timedelta(hours=1), "default").gaps
    assert since < until
