"""Docker 20.10 on one host and Docker 28 on the other, with room for isolated subnets."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.lab.containers.plain_hosts import (
    SERVER,
    Container,
    allocated,
    plain_hosts,
    start,
    succeeds_soon,
    wait_for_hello,
)
from tests.waiting import wait_until
from weave_lab import cgroups
from weave_lab.engines import Docker, install_podman, shell
from weave_lab.errors import LabError

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.nightly, pytest.mark.timeout(600)]

DEFAULT = "10.32.0.0/16,fd00:32::/80"
# What Weave Net 2.8.1 answers.
OLD_PLUGIN = """
import asyncio, pathlib
from weave_host import plugin_server
spaces = {"LocalDefaultAddressSpace": "weavelocal", "GlobalDefaultAddressSpace": "weaveglobal"}
pool = {"PoolID": "p", "Pool": "10.32.0.0/12"}
pool["Data"] = {"com.docker.network.gateway": pool["Pool"]}
asyncio.run(plugin_server.serve(pathlib.Path("/run/docker/plugins/weavemesh.sock"), {
    "Plugin.Activate": {"Implements": ["NetworkDriver", "IpamDriver"]},
    "IpamDriver.GetCapabilities": {"RequiresMACAddress": False},
    "IpamDriver.GetDefaultAddressSpaces": spaces,
    "IpamDriver.RequestPool": pool,
    "IpamDriver.ReleasePool": {},
    "IpamDriver.ReleaseAddress": {},
    "NetworkDriver.GetCapabilities": {"Scope": "local"},
    "NetworkDriver.CreateNetwork": {},
    "NetworkDriver.DeleteNetwork": {},
}))
"""
CREATE = "docker network create -d weavemesh --ipam-driver weavemesh"


@contextlib.contextmanager
def two_releases(name):
    with plain_hosts(name, IPALLOC_DEFAULT_SUBNET=DEFAULT) as lab:
        started = list(map(Docker, lab.nodes(), ("bookworm", "forky"), strict=False))
        for daemon in started:
            daemon.start()
        yield started
        for daemon in started:
            daemon.stop()


@pytest.fixture(scope="module")
def daemons():
    with two_releases("t-networks") as started:
        yield started


@pytest.fixture
def hosts(daemons):
    nodes = [daemon.node for daemon in daemons]
    for node in nodes:
        succeeds_soon(node, "docker network inspect weave")
    yield nodes
    for node in nodes:
        shell(node, "docker ps -aq | xargs -r docker rm -f")
        shell(node, "docker network ls -q -f name=net- | xargs -r docker network rm")
    wait_until(lambda: not any(map(allocated, nodes)), 150)


def addresses(node, name, network="weave"):
    fields = "{{.IPAddress}} {{.GlobalIPv6Address}}"
    template = f'{{{{with index .NetworkSettings.Networks "{network}"}}}}{fields}{{{{end}}}}'
    return shell(node, f"docker inspect -f '{template}' {name}").split()


def meet_old_plugin(daemon):
    node = daemon.node
    node.stop("host")
    daemon.stop()
    command = [*node.enter(), sys.executable, "-c", OLD_PLUGIN]
    with subprocess.Popen(command, env=node.environment()) as plugin:
        try:
            daemon.start()
            shell(node, f"docker network rm weave; {CREATE} --subnet 10.32.0.0/12 old")
            shell(node, "docker network rm old")
        finally:
            plugin.kill()
    node.start("host")
    succeeds_soon(node, "docker network inspect weave")


@pytest.mark.parametrize("index", [0, 1])
def test_driver_serves_a_dockerd_that_remembers_weave_net(hosts, daemons, index):
    node, other = hosts[index], hosts[1 - index]
    meet_old_plugin(daemons[index])
    ipv4, ipv6 = f"10.32.7.{index}", f"fd00:32::7:{index}"
    options = ["", "", f"--ip {ipv4}", f"--ip6 {ipv6}", "--mac-address 02:00:00:00:00:07"]

    with ThreadPoolExecutor(5) as pool:
        list(pool.map(lambda n: start(node, f"c{n}", f"--restart always {options[n]}"), range(5)))

    def assert_all_answer():
        found = [each for n in range(5) for each in addresses(node, f"c{n}")]
        assert (len(set(found)), found[4], found[7]) == (10, ipv4, ipv6)
        assert allocated(node) == sorted(found[::2])
        for address in found:
            wait_for_hello(other, address)

    assert_all_answer()
    daemons[index].stop()
    daemons[index].start()
    succeeds_soon(node, "test $(docker ps -q --filter status=running | wc -l) = 5")
    assert_all_answer()


LISTEN = """
import socket, sys
group = sys.argv[1]
family = socket.AF_INET6 if ":" in group else socket.AF_INET
s = socket.socket(family, socket.SOCK_DGRAM); s.bind(("", 5000)); s.settimeout(float(sys.argv[2]))
if ":" in group:
    s.setsockopt(41, socket.IPV6_JOIN_GROUP, socket.inet_pton(family, group) + bytes(4))
elif not group.startswith("255"):
    s.setsockopt(0, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(group) + bytes(4))
print(s.recv(9))
"""
SAY = """
import socket, sys, time
s = socket.socket(socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET, socket.SOCK_DGRAM)
s.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
for _ in range(300): s.sendto(b"hi", (sys.argv[1], 5000)); time.sleep(0.1)
"""
GROUPS = "239.7.7.7", "255.255.255.255", "ff15::7"


def run(node, name, network, options=""):
    shell(node, f"docker run -d --name {name} --network {network} {options} {SERVER}")
    return Container(node, name)


def assert_groups(sender, member, strangers=()):
    """Nobody chooses an interface."""

    def hears(place, group, seconds):
        return "hi" in place.exec([sys.executable, "-Sc", LISTEN, group, seconds]).stdout

    for group in GROUPS:
        with subprocess.Popen([*sender.enter(), sys.executable, "-Sc", SAY, group]) as saying:
            try:
                assert hears(member, group, "20"), group
                assert not any(hears(each, group, "1.5") for each in strangers), group
            finally:
                saying.kill()


def reaches(client, address):
    return not client.exec(["ping", "-n", "-c1", "-W1", address]).returncode


def test_network_with_another_subnet_is_isolated_across_hosts(hosts):
    n1, n2 = hosts
    for node in hosts:
        shell(node, f"{CREATE} --subnet 10.33.1.0/24 --ipv6 --subnet fd00:32:0:0:1::/96 net-a")
        shell(node, f"{CREATE} --subnet 10.33.2.0/24 net-b")
    a1, a2 = run(n1, "a1", "net-a", "--ip 10.33.1.7 -p 8080:80"), run(n2, "a2", "net-a")
    plain, b = run(n1, "plain", "weave"), run(n2, "b1", "net-b")

    for address in addresses(n1, "a1", "net-a"):
        wait_for_hello(a2, address)
        assert not reaches(plain, address)
        assert not reaches(b, address)
    assert not any(reaches(a2, each) for each in addresses(n1, "plain"))
    assert_groups(a1, a2, [plain, b])
    wait_for_hello(n2, n1.address, 8080)
    assert "10.33.1.7/24" in a1.exec(["ip", "address"]).stdout
    assert shell(n1, "docker ps -qf name=a1") in shell(n1, "weave ps a1")
    shell(n1, "docker network connect net-b a1; docker network connect net-b plain")
    shell(n1, "docker restart -t 0 a1")
    for client in (a1, plain):
        wait_for_hello(client, addresses(n2, "b1", "net-b")[0])
    wait_for_hello(a2, "10.33.1.7")
    wait_for_hello(n2, n1.address, 8080)
    for options, reason in {
        "10.32.0.0/16": "would not be isolated",
        "10.33.1.128/25": "overlaps 10.33.1.0/24",
        "10.99.0.0/24": "outside the range",
        "10.33.3.0/24 --ipv6 --subnet fd00:32::/80": "would not be isolated",
        "10.33.3.0/24 --internal": "is not supported",
        "10.33.3.0/24 --gateway 10.33.3.9": "are not supported",
    }.items():
        with pytest.raises(LabError, match=f"Error response.*{reason}"):
            shell(n2, f"{CREATE} --subnet {options} net-c")


@pytest.mark.parametrize("index", [0, 1])
def test_groups_use_weave_beside_a_private_network(hosts, index):
    node, other = hosts[index], hosts[1 - index]
    shell(node, "docker network create --ipv6 --subnet fd77::/64 net-back")
    both, far = run(node, "both", "net-back", "-p 8081:80"), run(other, "far", "weave")

    shell(node, "docker network connect weave both")

    wait_for_hello(other, node.address, 8081)
    for address in addresses(other, "far"):
        wait_for_hello(both, address)
    wait_until(lambda: "mtu lock" in both.exec(["ip", "-6", "route", "show", "table", "0"]).stdout)
    assert_groups(far, both)
    assert_groups(both, far)
    both.exec(["ip", "address", "add", "10.32.9.9/16", "dev", "eth1"])
    counter = ["sh", "-c", "grep ^Icmp: /proc/net/snmp"]
    before = far.exec(counter).stdout
    forged = both.exec(["ping", "-c2", "-W1", "-I", "10.32.9.9", addresses(other, "far")[0]])
    assert "2 packets transmitted" in forged.stdout
    assert far.exec(counter).stdout == before
    shell(node, "docker network disconnect net-back both")
    wait_for_hello(other, node.address, 8081)


def give_podman(node):
    if node.exec(["sh", "-c", "command -v podman"]).returncode:
        install_podman(node)
        node.stop("host")
        node.start("host")
    succeeds_soon(node, "podman network inspect weave")


def test_podman_shares_an_isolated_subnet_with_docker(hosts):
    n1, n2 = hosts
    give_podman(n1)
    shell(n1, "podman network create -d weavemesh --subnet 10.33.4.0/24 net-p")
    shell(n2, f"{CREATE} --subnet 10.33.4.0/24 net-p")
    inside, outside = run(n2, "inside", "net-p"), run(n2, "outside", "weave")
    parent = cgroups.parent(n1.layout.lab)
    options = f"--cgroup-parent {parent} --network net-p --ip 10.33.4.200"

    shell(n1, f"podman run -d --pull never --name p {options} {SERVER}")

    wait_for_hello(inside, "10.33.4.200")
    assert not reaches(outside, "10.33.4.200")
    assert "10.33.4.200/24" in Container(n1, "p", "podman").exec(["ip", "address"]).stdout
    shell(n1, "podman rm -f -t 0 p; podman network rm net-p")


@pytest.mark.parametrize("networks", [("back", "weave"), ("weave", "back")])
def test_groups_use_weave_beside_a_private_network_of_podman(hosts, networks):
    n1, n2 = hosts
    give_podman(n1)
    shell(n1, "podman network create --ignore --disable-dns back")
    options = f"--cgroup-parent {cgroups.parent(n1.layout.lab)} --network {networks[0]} -p 8082:80"
    shell(n1, f"podman run -d --replace --pull never --name both {options} {SERVER}")
    both, far = Container(n1, "both", "podman"), run(n2, "far", "weave")

    shell(n1, f"podman network connect {networks[1]} both")

    assert_groups(far, both)
    assert_groups(both, far)
    wait_for_hello(n2, n1.address, 8082)
    assert "/16 brd 10.32.255.255" in both.exec(["ip", "address"]).stdout
    shell(n1, "podman rm -f -t 0 both")
