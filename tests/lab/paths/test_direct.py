"""Nodes on one link send packets of pods without a tunnel if all allow it and probes pass."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import pytest

from tests.lab.paths.test_paths import RELAYED_S, paths, reaches, until
from weave_lab import Lab, LabSpec, Pod

pytestmark = pytest.mark.lab

CHOSEN_S = 30.0


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    spec = LabSpec(name="t-direct", nodes=2, environment={"WEAVE_DIRECT": "1"})
    with Lab.create(spec) as made:
        for node in made.nodes():
            # The strictest setting that a host can have.
            for scope in ("all", "default", "eth0"):
                node.exec(["sysctl", "-q", f"net.ipv4.conf.{scope}.rp_filter=1"])
        made.start()
        yield made


@pytest.fixture(scope="module")
def pods(lab: Lab) -> list[Pod]:
    return [node.add_pod("d") for node in lab.nodes()]


def kinds(lab: Lab) -> list[str]:
    return [path["Kind"] for node in lab.nodes() for path in paths(node).values()]


@contextlib.contextmanager
def walls(lab: Lab, chain: str, name: str = "a") -> Iterator[None]:
    """A chain on each node. Its text begins with the hook."""
    for node in lab.nodes():
        table = f"table inet {name} {{ chain c {{ type filter hook {chain}; }}; }}"
        assert node.exec(["nft", table]).returncode == 0
    try:
        yield
    finally:
        for node in lab.nodes():
            node.exec(["nft", "delete", "table", "inet", name])


def test_packets_use_the_tunnel_when_the_underlay_drops_addresses_of_pods(
    lab: Lab, pods: list[Pod]
) -> None:
    n1, n2 = lab.nodes()
    near, far = pods
    until(lambda: kinds(lab) == ["direct", "direct"], CHOSEN_S)
    assert "dev eth0" in n1.exec(["ip", "route", "get", far.address]).stdout
    assert reaches(near, far)
    assert reaches(far, near)

    # Some clouds do this: they drop packets with an address of a pod, in one direction.
    wall = "table inet cloud { chain in { type filter hook prerouting priority -400; "
    wall += "iifname eth0 ip saddr 10.32.0.0/12 drop; } ; }"
    assert n2.exec(["nft", wall]).returncode == 0
    until(lambda: reaches(near, far) and reaches(far, near), RELAYED_S)
    until(lambda: paths(n1)["n2"]["Kind"] == "vxlan", RELAYED_S)

    n2.exec(["nft", "delete", "table", "inet", "cloud"])
    until(lambda: kinds(lab) == ["direct", "direct"], CHOSEN_S)
    assert reaches(near, far)


@pytest.mark.parametrize("refused", ["tcp, udp", "tcp", "udp"])
def test_packets_use_the_tunnel_when_the_underlay_passes_only_some_protocols_of_pods(
    lab: Lab, pods: list[Pod], refused: str
) -> None:
    """A security group may allow ICMP from anywhere, and all else only from the nodes."""
    until(lambda: kinds(lab) == ["direct", "direct"], CHOSEN_S)
    match = f"ip saddr 10.32.0.0/12 meta l4proto {{ {refused} }}"

    with walls(lab, f"prerouting priority -400; iifname eth0 {match} drop"):
        until(lambda: kinds(lab) == ["vxlan", "vxlan"], CHOSEN_S)
        assert reaches(*pods)

    until(lambda: kinds(lab) == ["direct", "direct"], CHOSEN_S)


def test_path_becomes_direct_between_hosts_that_close_their_unused_ports(lab: Lab) -> None:
    """Packets of pods do not pass the input chain."""
    closed = "ct state established,related accept; meta l4proto { tcp, udp } th dport != 6781-6787"
    with walls(lab, f"input priority 0; iifname lo accept; {closed} drop"):
        with walls(lab, "prerouting priority -400; iifname eth0 ip saddr 10.32.0.0/12 drop", "b"):
            until(lambda: kinds(lab) == ["vxlan", "vxlan"], CHOSEN_S)

        until(lambda: kinds(lab) == ["direct", "direct"], CHOSEN_S)


def test_packets_use_the_tunnel_when_one_node_does_not_allow_direct(
    lab: Lab, pods: list[Pod]
) -> None:
    n1, n2 = lab.nodes()
    n2.stop("router")
    n2.start("router", environment={"WEAVE_DIRECT": "0"})
    n2.wait_ready()
    until(lambda: kinds(lab) == ["vxlan", "vxlan"], CHOSEN_S)

    assert reaches(*pods)
    assert "dev vxlan-6784" in n1.exec(["ip", "route", "get", pods[1].address]).stdout
