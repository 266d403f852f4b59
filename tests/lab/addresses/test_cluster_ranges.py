"""A dual-stack cluster without a given range, whose Services lie inside its pod CIDRs.

The tests follow each other in one lab.
"""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from ipaddress import ip_address, ip_network

import pytest

from tests.lab.kubernetes import Cluster
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec

pytestmark = pytest.mark.lab

PODS = ("10.244.0.16/28", "fd00:244::10/124")
WIDER = ("10.244.0.0/24", "fd00:244::/120")
# Each of two seeds would begin to allocate in one of them.
SERVICES = ("10.244.0.16/30", "10.244.0.24/30", "fd00:244::10/126", "fd00:244::18/126")
CONFIGMAPS = "/api/v1/namespaces/kube-system/configmaps"


def proxy(cidrs):
    return {"metadata": {"name": "kube-proxy"}, "data": {"config.conf": f"clusterCIDR: {cidrs}"}}


@pytest.fixture(scope="module")
def lab():
    spec = LabSpec(
        name="t-ranges",
        nodes=2,
        host="kubernetes",
        address_range=",".join(PODS),
        environment={"IPALLOC_RANGE": "", "WEAVE_RANGE_FROM_CLUSTER": "true"},
    )
    with Lab.create(spec) as made:
        Cluster(made).request("POST", CONFIGMAPS, proxy(",".join(PODS)))
        cidrs = {"metadata": {"name": "kubernetes"}, "spec": {"cidrs": SERVICES}}
        Cluster(made).request("POST", "/apis/networking.k8s.io/v1/servicecidrs", cidrs)
        made.start()
        for node in made.nodes():
            node.add_pod("first")
        yield made


def is_in(address, networks):
    return any(ip_address(address) in ip_network(each) for each in networks)


def reaches(source, address):
    return source.exec(["ping", "-n", "-c1", "-w5", address]).returncode == 0


def status(node):
    return " ".join(node.exec(["weave", "status"]).stdout.split())


def test_pods_get_the_pod_cidrs_without_the_addresses_of_services(lab):
    one, other = (node.pod("first") for node in lab.nodes())

    for address in (*one.addresses, *other.addresses):
        assert is_in(address, PODS)
        assert not is_in(address, SERVICES)
    assert [reaches(one, address) for address in other.addresses] == [True, True]


@pytest.mark.parametrize("name", ["n1", "n2"])
def test_node_reaches_services_inside_the_range(lab, name):
    node = lab.node(name)
    six = lab.node("n2").pod("first").addresses[1]
    rules = f"""table inet proxy {{ chain output {{
        type nat hook output priority -100
        ip daddr 10.244.0.17 dnat ip to 10.99.0.254
        ip6 daddr fd00:244::11 dnat ip6 to {six}
    }}; }}"""
    assert node.exec(["nft", "-f", "-"], stdin=rules).returncode == 0
    # Services need a default route, and the underlay has none for IPv6.
    node.exec(["ip", "-6", "route", "add", "default", "dev", "eth0"])

    assert reaches(node, "10.244.0.17")
    assert reaches(node, "fd00:244::11")
    assert "Services use 10.244.0.16/30" in status(node)


def test_restart_keeps_the_range_and_names_a_mismatch(lab):
    node = lab.node("n1")
    Cluster(lab).request("PUT", f"{CONFIGMAPS}/kube-proxy", proxy("10.200.0.0/16"))
    node.stop()
    (node.layout.run_dir / "gossip" / "ranges.json").unlink()
    Cluster(lab).request("DELETE", f"{CONFIGMAPS}/weave-net", {})

    node.start()

    node.wait_ready()
    assert is_in(node.add_pod("second").address, PODS)
    wait_until(lambda: f"Set kube-proxy's clusterCIDR to {','.join(PODS)}" in status(node))


@contextmanager
def no_loss(lab):
    one, other = (node.pod("first") for node in lab.nodes())
    is_over = threading.Event()

    def ping(address):
        while not is_over.is_set():
            done = one.exec(["ping", "-nq", "-c100", "-i0.01", "-W5", address])
            assert " 0% packet loss" in done.stdout, done.stdout

    with ThreadPoolExecutor() as pool:
        results = pool.map(ping, other.addresses)
        try:
            yield
        finally:
            is_over.set()
        list(results)


def restart(node, ranges):
    node.stop()
    node.start(environment={"IPALLOC_RANGE": ",".join(ranges)})


def test_another_range_is_refused_and_pods_go_on(lab):
    node = lab.node("n2")

    with no_loss(lab):
        restart(node, ("10.245.0.0/24", "fd00:245::/120"))
        wait_until(lambda: "cannot change to" in status(node), state=lambda: status(node))
        assert node.not_ready_reason()
        restart(node, ())
        node.wait_ready()


def test_range_is_widened_while_pods_run(lab):
    one, other = lab.nodes()

    with no_loss(lab):
        for node in (one, other):
            restart(node, WIDER)
            node.wait_ready()
            wait_until(lambda: "(1 established" in status(one), state=lambda: status(one))
        wait_until(lambda: (one.log("ipam") + other.log("ipam")).count("owner taken over") >= 2)
        pods = [other.add_pod(f"new-{number}") for number in range(5)]

    added = [address for pod in pods for address in pod.addresses if not is_in(address, PODS)]
    assert {ip_address(address).version for address in added} == {4, 6}
    assert all(reaches(one.pod("first"), address) for address in added)


@pytest.mark.own_lab
def test_only_family_of_running_pods_cannot_be_replaced():
    with Lab.create(LabSpec(name="t-family", nodes=2)) as own:
        own.start()
        one, other = (node.add_pod("first") for node in own.nodes())

        restart(other.node, ("fd00::/48",))

        wait_until(lambda: "pods have only the range 10.32.0.0/12" in status(other.node))
        assert other.node.not_ready_reason()
        assert reaches(one, other.address)
