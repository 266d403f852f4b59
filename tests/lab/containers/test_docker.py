"""Real Docker daemons on two encrypted hosts with both families."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.kernel.namespaces import Netns
from tests.lab.containers.plain_hosts import (
    Container,
    allocated,
    dig,
    lookup,
    plain_hosts,
    resolved,
    start,
    succeeds_soon,
    wait_for_hello,
)
from tests.lab.multicast.members import assert_groups_work
from tests.waiting import wait_until
from weave_cli.actions import host
from weave_client import Node as Client
from weave_lab.engines import Docker, install_compose, shell
from weave_lab.errors import LabError
from weave_lab.layout import LabLayout

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(400)]
nightly = pytest.mark.nightly


@pytest.fixture(scope="module", params=["bookworm", pytest.param("forky", marks=nightly)])
def daemons(request):
    with plain_hosts("t-docker") as lab:
        started = [Docker(node, request.param) for node in lab.nodes()]
        for daemon in started:
            # Docker chooses this only on a host that did not forward before.
            shell(daemon.node, "iptables -P FORWARD DROP; ip6tables -P FORWARD DROP")
            daemon.start()
        yield started
        for daemon in started:
            daemon.stop()


@pytest.fixture
def hosts(daemons):
    """No test leaves an address, an interface or a port."""
    nodes = [daemon.node for daemon in daemons]
    for node in nodes:
        succeeds_soon(node, "docker network inspect weave")
    yield nodes
    for node in nodes:
        shell(node, "all=$(docker ps -aq); echo $all | xargs -r docker rm -f")
    wait_until(lambda: not any(map(allocated, nodes)), 150)
    for node in nodes:
        succeeds_soon(
            node, "! (ip link; ip netns; nft list tables) | grep -E 'weave-(docker|ports)'"
        )


def test_containers_reach_each_other_by_name(hosts):
    n1, n2 = hosts
    web = start(n1, "web", "--network-alias shop -h front.weave.local")
    client = start(n2, "client")
    ipv4, ipv6 = resolved(n2, "web")

    wait_for_hello(client, ipv4)
    wait_for_hello(client, ipv6)
    for name in ("web", "shop.weave.local", "front"):
        succeeds_soon(n2, f"docker exec client ping -c1 -W2 {name}")
    assert dig(client, "web.weave.local", "AAAA", "tcp") == f"NOERROR {ipv6}"
    assert_groups_work(web, [client], ["239.4.4.4", "ff15::4"])
    short_id = shell(n1, "docker ps -q")
    succeeds_soon(n1, f"weave ps web | grep '^{short_id} .* {ipv4}/32'")
    shell(n1, "weave ipam check; docker rename web other")
    assert resolved(n2, "other") == [ipv4, ipv6]
    shell(n1, "docker kill other")
    wait_until(lambda: not lookup(n2, "shop"))


def test_container_gets_its_lost_routes_back(hosts):
    n1, n2 = hosts
    client = start(n1, "client")
    start(n2, "web", "-p 8080:80")
    wait_until(
        lambda: "mtu lock" in client.exec(["ip", "-6", "route", "show", "table", "0"]).stdout
    )

    for loss in (
        "ip route flush table all type unicast; ip -6 route flush table all type unicast",
        "ip link set eth0 down",
        "ip link delete eth0",
    ):
        assert client.exec(["sh", "-ec", loss]).returncode == 0

        for address in resolved(n2, "web"):
            wait_for_hello(client, address)
        wait_for_hello(client, n2.address, 8080)


def test_requested_address_works_again_at_once_and_in_a_block_of_another_host(hosts):
    n1, n2 = hosts
    # Each host has one half of the range.
    for address, ipv6 in (("10.33.0.7", "fd00:32::7:7"), ("10.46.0.7", "fd00:32::f000:0:0:7")):
        for _ in range(2):
            shell(n1, "docker rm -f fixed")
            start(n1, "fixed", f"--ip {address} --ip6 {ipv6} --mac-address 02:00:00:00:00:07")
        wait_for_hello(n2, address)
        wait_for_hello(n2, ipv6)

    for node in hosts:
        with pytest.raises(LabError, match="owned by"):
            start(node, "second", f"--ip {address}")
    assert (allocated(n1), allocated(n2)) == ([address], [])


def test_published_port_serves_all_clients_and_is_exclusive(hosts):
    n1, n2 = hosts
    web = start(n1, "web", "-p 8080:80 -p 127.0.0.1:8081:80")

    for client in (n2, n1, web):
        wait_for_hello(client, n1.address, 8080)
    wait_for_hello(n1, "127.0.0.1", 8081)
    wait_for_hello(n2, shell(n1, "weave expose").split()[-1].removesuffix("/128"), 8080)
    assert "refused" in n2.exec(["bash", "-c", f"</dev/tcp/{n1.address}/8081"]).stderr
    refused = {"8080:80": "already in use", "6783:80": "already in use", "80": "name one port"}
    for number, (ports, reason) in enumerate(refused.items()):
        with pytest.raises(LabError, match=reason):
            start(n1, f"refused{number}", f"-p {ports}")
    shell(n1, "docker restart web")
    wait_for_hello(n2, n1.address, 8080)


def test_encrypted_path_takes_no_client_of_the_lan(hosts):
    n1, n2 = hosts
    start(n2, "web", "-p 8080:80")
    lan = Netns(LabLayout(n1.layout.lab).wire_netns)
    addresses = resolved(n2, "web")

    for address, gateway in zip(addresses, (n1.address, n1.layout.address6), strict=True):
        lan.run("ip", "route", "replace", address, "via", gateway)
        wait_for_hello(n1, address)
        assert not lan.ping(address, count=1)
    assert lan.succeeds("bash", "-c", f"</dev/tcp/{n2.address}/8080")


def test_published_port_gets_datagrams_of_a_client_that_began_earlier(hosts):
    n1, n2 = hosts
    udp = "import socket, time; s = socket.socket(type=socket.SOCK_DGRAM); s.settimeout(50)\n"
    send = f"for _ in range(3000): s.sendto(b'hi', ('{n1.address}', 5300)); time.sleep(0.1)"
    with subprocess.Popen([*n2.enter(), sys.executable, "-c", udp + send]) as sender:
        try:
            succeeds_soon(n1, "conntrack -L -p udp | grep dport=5300")
            server = start(n1, "udp", "-p 5300:54/udp")
            got = server.exec([sys.executable, "-c", udp + "s.bind(('', 54)); print(s.recv(9))"])
        finally:
            sender.kill()

    assert got.stdout == "b'hi'\n", got.stderr


def test_container_outlasts_restarts_of_all_services(hosts):
    n1, n2 = hosts
    start(n1, "kept", "-p 8080:80")
    start(n1, "paused", "--ip 10.33.0.8")
    shell(n1, "docker stop paused; weave dns-add kept -h added")
    addresses = resolved(n2, "added")

    n1.kill("host")
    n1.kill()
    wait_for_hello(n2, n1.address, 8080)
    shell(n1, "nft delete table inet weave-ports")
    n1.launch("host")
    n1.start()
    n1.wait_ready()
    n1.start("host")
    shell(n1, "weave ipam check --repair; docker start paused")

    assert resolved(n1, "added") == addresses
    assert allocated(n1) == sorted([addresses[0], "10.33.0.8"])
    wait_for_hello(n2, addresses[0])
    wait_for_hello(n2, n1.address, 8080)


@pytest.mark.parametrize(
    ("number", "options"),
    [
        (signal.SIGTERM, []),
        pytest.param(signal.SIGKILL, [], marks=nightly),
        pytest.param(signal.SIGTERM, ["--live-restore"], marks=nightly),
    ],
)
def test_container_is_back_after_a_restart_of_dockerd(hosts, daemons, number, options):
    n1, n2 = hosts
    if options:
        daemons[0].stop()
        daemons[0].start(*options)
    start(n1, "always", "--restart always --ip 10.33.0.9 -p 8080:80")

    daemons[0].stop(number)
    daemons[0].start(*options)

    wait_for_hello(n2, n1.address, 8080)
    wait_until(lambda: lookup(n2, "always")[:1] == allocated(n1) == ["10.33.0.9"])


def test_address_is_released_if_its_container_ended_without_the_driver(hosts):
    n1, n2 = hosts
    start(n1, "lost", "--ip 10.33.0.10 -p 8080:80")
    resolved(n2, "lost")

    n1.kill("host")
    n1.exec(["sh", "-c", "docker kill lost; docker wait lost"], timeout_s=250)
    n1.start("host")
    start(n1, "next", "--ip 10.33.0.10 -p 8080:80")

    wait_for_hello(n2, n1.address, 8080)
    wait_until(lambda: not lookup(n2, "lost"))


def test_containers_that_start_together_get_different_addresses(hosts):
    n1, n2 = hosts
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda n: start(n1, f"c{n}", "--network-alias all"), range(8)))

    wait_until(lambda: len(set(lookup(n2, "all"))) == 16)
    for address in lookup(n2, "all"):
        wait_for_hello(n2, address)
    succeeds_soon(n1, "weave verify")
    succeeds_soon(n1, f"weave why {resolved(n1, 'c0')[0]} {resolved(n1, 'c1')[0]} 80")


def test_container_of_a_bridge_is_connected_and_attached(hosts):
    n1, n2 = hosts
    start(n2, "web")
    id_ = shell(n1, "docker run -d --name both $(weave dns-args) busybox sleep 400")
    both, addresses = Container(n1, "both"), resolved(n1, "web")
    assert dig(both, "web.weave.local") == f"NOERROR {addresses[0]}"

    network = ("docker network connect weave", "docker network disconnect weave")
    for join, leave in (network, network, ("weave attach", "weave detach")):
        shell(n1, f"{join} {id_}")
        resolved(n2, "both")
        for address in addresses:
            wait_for_hello(both, address)
        shell(n1, f"{leave} {id_}")
        wait_until(lambda: not lookup(n2, "both"))


@nightly
def test_compose_service_has_the_addresses_of_all_replicas(hosts):
    n1, n2 = hosts
    install_compose(n1)
    service = {"image": "busybox", "command": "sleep 400", "dns": "169.254.1.1", "scale": 2}
    file = {
        "services": {"db": service},
        "networks": {"default": {"name": "weave", "external": True}},
    }

    shell(n1, "docker-compose -p shop -f - up -d", json.dumps(file))

    wait_until(lambda: len(lookup(n2, "db")) == 4)
    start(n2, "client")
    succeeds_soon(n2, "docker exec client ping -c1 -W2 db")


def test_unusable_networks_are_refused(hosts):
    for options, reason in {
        "": "--ipam-driver weavemesh",
        "--ipam-driver weavemesh": "--ipalloc-default-subnet",
        "--ipam-driver weavemesh --subnet 10.32.0.0/12": "would not be isolated",
    }.items():
        with pytest.raises(LabError, match=f"Error response.*{reason}"):
            shell(hosts[0], f"docker network create -d weavemesh {options} other")


def test_network_comes_back_until_a_reset(hosts):
    n1, _ = hosts
    shell(n1, "docker network rm weave")
    succeeds_soon(n1, "docker network inspect weave")
    start(n1, "web", "-p 8080:80")
    shell(n1, "docker create --name later --network bridge busybox true")
    shell(n1, "docker network connect weave later && docker start -a later")

    with Client(n1.layout.run_dir) as client:
        host.reset(client)

    assert shell(n1, "docker ps --format {{.Names}}") == "web"
    assert "weave" not in shell(n1, "docker network ls")
    shell(n1, "docker start -a later")
    n1.stop("host")
    n1.start("host")
