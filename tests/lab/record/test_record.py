"""The record has each connection of real pods once, whatever else happens on their nodes."""

import contextlib
import datetime as dt
import socket
import threading
import time
from collections import Counter
from functools import partial

import pytest

from tests.disturbances.site import VARIANTS
from tests.lab import chart_values
from tests.lab.encryption import encrypted_lab
from tests.lab.kubernetes import PODS, cluster_with_npc
from tests.lab.spaces import host, inside
from tests.waiting import wait_until
from weave_cli.policies.record import words
from weave_cli.policies.record.joining import join
from weave_client import Node

pytestmark = [pytest.mark.lab, pytest.mark.long]

PORT, CLOSED, SERVICE = 8000, 8001, "10.96.0.10"
BOTH = {"IPALLOC_RANGE": "10.32.0.0/12,fd00:32::/64"}


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(name, marks=[pytest.mark.nightly] * (name != "plain")) for name in VARIANTS
    ],
)
def site(request):
    """Only `web` may reach `db`."""
    variables = chart_values.VARIABLES | BOTH | VARIANTS[request.param]
    sleeves = contextlib.ExitStack()

    def prepare(lab):
        chart_values.put(lab)
        for node in lab.nodes() if request.param == "encryption" else ():
            sleeves.enter_context(encrypted_lab.sleeve(node))

    with cluster_with_npc(f"t-rec-{request.param[:3]}", 2, variables, prepare) as made, sleeves:
        yield made


@pytest.fixture
def recording(site):
    turn(site, "*")


def turn(site, value):
    chart_values.put(site.lab, record=value)
    for node in site.lab.nodes():
        wait_until(lambda node=node: has_table(node) is bool(value))
    wait_until(lambda: all(",".join(e.namespaces) == value for e in records(site)))


def has_table(node):
    return "weave-record" in host(node).run("nft", "list", "tables")


def records(site):
    found = []
    for node in site.lab.nodes():
        with Node(node.layout.run_dir) as client:
            found.append(client.record(explain=True))
    return found


def links(site, source):
    """Connections, blocked and unanswered ones, by destination."""
    return {
        words.place(e.destination, e.protocol, e.port): (e.connections, e.blocked, e.unanswered)
        for e in join(records(site)).links
        if e.source.name == source
    }


def expect(site, source, wanted):
    # A busy npc answers from its last reading, and one node alone can give the wanted links.
    now_s = time.time()
    wait_until(lambda: all(each.until.timestamp() > now_s for each in records(site)))
    with contextlib.suppress(AssertionError, TimeoutError):
        wait_until(lambda: links(site, source) == wanted)
    assert links(site, source) == wanted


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


def known_everywhere(site, *pods):
    for node in site.lab.nodes():
        for pod in pods:
            asked = ["weave", "policy", "explain", f"default/{pod.name}", "outside"]
            wait_until(lambda node=node, asked=asked: node.exec(asked).returncode == 0)


def test_connection_that_is_older_than_the_recording_counts(site):
    client, server = site.add_pod("n1", "pool", "pool"), site.add_pod("n2", "old", "old")
    known_everywhere(site, client, server)
    refused = site.lab.node("n1").exec(["weave", "flows", "--since=1h", "-n", "default"])
    assert (refused.returncode, "networkPolicy.record={default}" in refused.stderr) == (2, True)
    connect = partial(socket.create_connection, (server.address, PORT))

    with serving(inside(server)), inside(client).call(connect):
        npc = site.lab.node("n1").service_process("npc").pid
        turn(site, "default")

        expect(site, "pool", {f"default/old:{PORT}": (1, 0, 0)})
    assert site.lab.node("n1").service_process("npc").pid == npc


@pytest.mark.usefixtures("recording")
def test_each_connection_counts_once_with_its_outcome(site):
    web, guest = site.add_pod("n1", "web", "web"), site.add_pod("n1", "guest", "guest")
    db, near = site.add_pod("n2", "db", "db"), site.add_pod("n1", "near", "near")
    known_everywhere(site, web, guest, db, near)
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
        site,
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
    expect(site, "guest", {f"default/db:{PORT}": (0, 201, 0)})
    assert all(link.namespaces for link in join(records(site)).links)
    assert {via for e in join(records(site)).links for via in e.via} == {SERVICE}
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
def test_repeated_syn_that_a_service_sends_to_another_pod_counts_once(site):
    client = site.add_pod("n1", "patient", "patient")
    first, second = (site.add_pod("n1", f"db-{n}", "db").address for n in (1, 2))
    in_turn = f"ip daddr 10.96.0.11 dnat to numgen inc mod 2 map {{ 0: {first}, 1: {second} }}"
    chain = f"chain a {{ type nat hook prerouting priority -100; {in_turn}; }}"
    host(client.node).run("nft", f"table ip turns {{ {chain}; }}")

    assert call(client, "10.96.0.11", [PORT], 1.5) == {"TimeoutError": 1}

    expect(site, "patient", {f"default/db:{PORT}": (0, 1, 0)})


@pytest.mark.usefixtures("recording")
def test_job_counts_after_its_pod_is_gone_and_beside_a_port_scan(site):
    scanner, store = site.add_pod("n1", "scan", "scan"), site.add_pod("n2", "store", "store")
    known_everywhere(site, scanner, store)

    with serving(inside(store)):
        assert call(scanner, store.address, range(10_000, 50_000)).total() == 40_000
        for number in range(3):
            name = f"backup-2900000{number}-bcdfg"
            labels = {"batch.kubernetes.io/job-name": name[:-6]}
            metadata = {"namespace": "default", "name": name, "uid": name, "labels": labels}
            spec = {"nodeName": "n1", "containers": [{}]}
            site.request("POST", PODS, {"metadata": metadata, "spec": spec})
            job = scanner.node.add_pod(name, name)
            assert call(job, store.address, [PORT]) == {"connected": 1}
            job.node.delete_pod(name)
            site.request("DELETE", f"{PODS}/{name}", {})

    expect(site, "backup", {f"default/store:{PORT}": (3, 0, 0)})
    [own, _] = records(site)
    assert sum(e.unanswered for e in own.edges if e.source.name == "scan") == 40_000
    assert len(own.edges) < 300
    assert any("failed attempts of default/scan" in each for each in join([own]).remarks)


@pytest.mark.usefixtures("recording")
def test_kill_loses_nothing_and_a_flush_is_named(site):
    client, server = site.add_pod("n1", "steady", "x"), site.add_pod("n1", "peer", "y")
    node, target = client.node, f"default/peer:{PORT}"

    with serving(inside(server)):
        call(client, server.address, [PORT] * 5)
        expect(site, "steady", {target: (5, 0, 0)})
        gaps = records(site)[0].gaps
        for number, end in enumerate((node.stop, node.kill), 2):
            end("npc")
            call(client, server.address, [PORT] * 5)
            node.launch("npc")
            node.wait_ready()
            wait_until(lambda: node.exec(["weave", "flows", "--since=1h"]).returncode == 0)
            expect(site, "steady", {target: (5 * number, 0, 0)})
        assert len(records(site)[0].gaps) == len(gaps)

        saved = host(node).run("nft", "list", "ruleset")
        loaded = node.exec(["nft", "-f", "-"], stdin=f"flush ruleset\n{saved}")
        assert loaded.returncode == 0, loaded.stderr
        wait_until(lambda: 'repaired: the whole table table="inet weave-record"' in node.log("npc"))
        wait_until(lambda: len(records(site)[0].gaps) == len(gaps) + 1)
        call(client, server.address, [PORT])

    expect(site, "steady", {target: (16, 0, 0)})
    assert any(each.startswith("n1 did not record from") for each in join(records(site)).remarks)


def test_record_stays_when_recording_is_turned_off(site):
    turn(site, "other")
    client, server = site.add_pod("n1", "private", "x"), site.add_pod("n1", "too", "y")
    with serving(inside(server)):
        call(client, server.address, [PORT])
    before = join(records(site)).links

    turn(site, "")

    assert join(records(site)).links == before
    assert links(site, "private") == {}
    with Node(client.node.layout.run_dir) as node:
        [*_, (since, until)] = node.record(dt.timedelta(hours=1), "default").gaps
    assert since < until
