"""A real podman, and the names of attached namespaces, on two hosts."""

from __future__ import annotations

from ipaddress import ip_address
from types import SimpleNamespace

import pytest

from tests.lab.containers.plain_hosts import (
    allocated,
    dig,
    lookup,
    plain_hosts,
    resolved,
    start,
    succeeds_soon,
    wait_for_hello,
)
from tests.waiting import wait_until
from weave.gossip.v1 import gossip_pb2
from weave_cli.actions import host
from weave_client import Node as Client
from weave_lab.engines import install_podman, shell
from weave_lab.errors import LabError

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def hosts():
    with plain_hosts("t-podman-names") as lab:
        yield lab.nodes()


def test_attached_namespace_has_a_name_until_it_ends(hosts):
    n1, n2 = hosts
    shell(n1, "ip netns add Box; weave attach Box")
    ipv4, ipv6 = resolved(n2, "box")

    assert shell(n2, "weave dns-lookup box").split() == [ipv4, ipv6]
    assert shell(n2, "weave status dns").split()[:3] == ["box", ipv4, "netns-Box"]
    assert dig(n2, ip_address(ipv6).reverse_pointer, "PTR") == "NOERROR box.weave.local."
    shell(n1, f"weave dns-remove {ipv6} Box; weave dns-add Box -h more.weave.local")
    wait_until(lambda: (lookup(n2, "box"), lookup(n2, "more")) == ([ipv4], [ipv4, ipv6]))
    shell(n1, "ip netns delete Box")
    wait_until(lambda: not lookup(n2, "box") + lookup(n2, "more"))
    assert dig(n2, "box.weave.local") == "NXDOMAIN"


def test_names_of_an_unreachable_host_are_hidden(hosts):
    n1, n2 = hosts
    shell(n1, "weave dns-add 192.0.2.7 -h printer")
    resolved(n2, "printer")

    n1.kill("gossip")
    wait_until(lambda: not lookup(n2, "printer"))
    n1.start("gossip")

    assert resolved(n2, "printer") == ["192.0.2.7"]
    shell(n1, "weave dns-remove 192.0.2.7")
    wait_until(lambda: not lookup(n2, "printer"))


def test_neighbour_gets_no_answer(hosts):
    n1, _ = hosts
    # A machine behind n1 that is not one of its containers.
    shell(
        n1,
        """ip netns add lan; ip link add lan up type veth peer name eth0 netns lan
        ip address add 192.0.2.1/24 dev lan; ip -n lan address add 192.0.2.2/24 dev eth0
        ip -n lan link set eth0 up; ip -n lan route add default via 192.0.2.1""",
    )
    succeeds_soon(n1, "ip netns exec lan ping -c1 169.254.1.1")
    neighbour = SimpleNamespace(exec=lambda argv: n1.exec(["ip", "netns", "exec", "lan", *argv]))

    assert "Timeout" in dig(neighbour, "weave.local")
    assert "Error" in dig(neighbour, "weave.local", protocol="tcp")
    assert dig(n1, "weave.local") == "NOERROR"


def test_bad_input_is_named(hosts):
    n1, n2 = hosts
    for words, reason in {
        "dns-add 10.0.0.300 -h a": "IPv4 or IPv6 address",
        "dns-add 10.0.0.3 -h example.com": "outside the domain",
        "dns-add 10.0.0.3 -h 'a b'": "not a DNS name",
        "dns-add 10.0.0.3": "give a name",
        "dns-add nobody -h a": "nor a container",
        "dns-add a b": "one container",
        "dns-remove": "give a name",
    }.items():
        with pytest.raises(LabError, match=reason):
            shell(n1, f"weave {words}")

    with Client(n1.layout.run_dir) as client:
        client.gossip.Publish(gossip_pb2.PublishRequest(topic="names", payload=b"\x08\x02"))
    wait_until(lambda: "the names have version 2" in n2.log("host"))


# It needs micromamba.
@pytest.mark.nightly
def test_podman_container_has_address_name_and_ports(hosts):
    n1, n2 = hosts
    for node in hosts:
        install_podman(node)
    for node in hosts:
        succeeds_soon(node, "podman network exists weave")
    options = "--ip 10.33.0.7 -p 8080:80 --network-alias shop"
    start(n1, "first", options, "podman")
    shell(n1, "podman rm -f first")
    start(n1, "web", options, "podman")
    client = start(n2, "client", engine="podman")

    assert resolved(n2, "shop")[0] == "10.33.0.7"
    succeeds_soon(n2, "podman exec client nc web 80 | grep hello")
    wait_for_hello(client, resolved(n2, "web")[1])
    wait_for_hello(n1, "127.0.0.1", 8080)
    for refused, reason in {"--ip 10.33.0.7": "owned by", "-p 8080:80": "already in use"}.items():
        with pytest.raises(LabError, match=reason):
            start(n1, "second", f"--replace {refused}", "podman")
    n1.kill("host")
    shell(n1, "podman stop web")
    n1.start("host")
    succeeds_soon(n1, "test -S /run/weave/host/podman.sock; podman start web")
    wait_for_hello(n2, n1.address, 8080)
    assert allocated(n1, "weave-podman") == ["10.33.0.7"]
    succeeds_soon(n1, "weave ps web | grep 10.33.0.7/32")

    with Client(n1.layout.run_dir) as node:
        host.reset(node)

    assert shell(n1, "podman ps --format {{.Names}}") == "web"
    assert "weave" not in shell(n1, "podman network ls; find /usr/local/libexec")
    assert allocated(n1, "weave-podman") == []
    for node in hosts:
        shell(node, "podman rm -af")
