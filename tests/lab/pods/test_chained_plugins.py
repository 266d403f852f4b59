"""The reference plugins work behind weave-net, and the router keeps their changes."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.waiting import wait_until
from weave_lab import Lab, Node, Pod
from weave_lab.cni import CniError, Network, Sandbox

pytestmark = pytest.mark.lab

REFERENCE_DIR = Path("/usr/lib/cni")
PLUGINS: dict[str, dict[str, Any]] = {
    "tuning": {
        "mac": "02:00:00:00:00:99",
        "mtu": 1400,
        "sysctl": {"net.ipv4.conf.eth0.accept_redirects": "1"},
    },
    "bandwidth": {
        "ingressRate": 1_000_000_000,
        "ingressBurst": 80_000_000,
        "egressRate": 1_000_000_000,
        "egressBurst": 80_000_000,
    },
    "portmap": {
        "snat": True,
        "runtimeConfig": {
            "portMappings": [{"hostPort": 18080, "containerPort": 80, "protocol": "tcp"}]
        },
    },
    "firewall": {"backend": "iptables"},
    "sbr": {},
}
VRF = {"type": "vrf", "vrfname": "blue"}


@pytest.fixture(scope="module")
def lab(dual_stack: Lab) -> Lab:
    for name in (*PLUGINS, "vrf"):
        shutil.copy(REFERENCE_DIR / name, dual_stack.node("n1").layout.bin_dir)
    return dual_stack


@pytest.fixture
def n1(lab: Lab) -> Node:
    return lab.node("n1")


@pytest.fixture(scope="module")
def peer(lab: Lab) -> Pod:
    return lab.node("n2").add_pod("peer")


@pytest.fixture
def sandbox(n1: Node) -> Iterator[Sandbox]:
    name = "chained"
    n1.exec(["ip", "netns", "add", name])
    n1.exec(["ip", "-n", name, "link", "set", "lo", "up"])
    yield Sandbox(pod=name, container_id=name, netns=f"/run/netns/{name}")
    n1.exec(["ip", "netns", "del", name])


def network(*plugins: dict[str, Any]) -> Network:
    return Network("weave", "1.0.0", ({"type": "weave-net"}, *plugins))


def configured(*names: str) -> Network:
    return network(*({"type": name, **PLUGINS[name]} for name in names))


def shown(node: Node) -> str:
    """Everything that plugins may change in the sandbox."""
    commands = ("link show eth0", "route show table 100", "-6 route show table 100", "route")
    return "".join(node.exec(["ip", "-n", "chained", *c.split()]).stdout for c in commands)


@pytest.mark.parametrize("names", [*((name,) for name in PLUGINS), tuple(PLUGINS)], ids="-".join)
def test_reference_plugin_works_behind_weave_net(
    n1: Node, peer: Pod, sandbox: Sandbox, names: tuple[str, ...]
) -> None:
    chain = configured(*names)
    # The CHECK of this plugin (1.1.1) looks for its IPv4 rules in the IPv6 table,
    # whatever plugin comes first.
    checked = configured(*(name for name in names if name != "portmap"))
    result, _ = n1.runtime().add(chain, sandbox)
    after = shown(n1)
    try:
        own = [ip["address"].split("/")[0] for ip in result["ips"]]
        wait_until(lambda: are_connected(n1, own, peer))
        # With a new MAC address the kernel forgets the neighbours, and the router adds them again.
        wait_until(lambda: has_neighbours(n1))
        n1.runtime().check(checked, sandbox, result)
        assert repairs_and_leaves(n1, after)
        n1.runtime().check(checked, sandbox, result)
    finally:
        n1.runtime().delete(chain, sandbox, result)


def are_connected(node: Node, own: list[str], peer: Pod) -> bool:
    """Whether sandbox and peer reach each other over IPv4 and IPv6."""
    ping = ["ping", "-n", "-c1", "-W1"]
    inside = ["ip", "netns", "exec", "chained", *ping]
    return all(peer.exec([*ping, address]).returncode == 0 for address in own) and all(
        node.exec([*inside, address]).returncode == 0 for address in peer.addresses
    )


def has_neighbours(node):
    listed = node.exec(["ip", "-n", "chained", "neigh", "show", "nud", "permanent"]).stdout
    return "169.254.1.1 " in listed and "fe80::1 " in listed


def repairs_and_leaves(node: Node, before: str) -> bool:
    """Whether a repair by the router leaves everything else unchanged."""
    neighbours = ["ip", "-n", "chained", "neigh"]
    node.exec([*neighbours, "del", "169.254.1.1", "dev", "eth0"])
    permanent = [*neighbours, "show", "nud", "permanent"]
    wait_until(lambda: "169.254.1.1 " in node.exec(permanent).stdout)
    return shown(node) == before


def test_vrf_plugin_works_behind_weave_net(n1: Node, sandbox: Sandbox) -> None:
    """If it fails, the only accepted reason is a kernel without VRFs."""
    has_vrf = (
        n1.exec(
            ["ip", "-n", "chained", "link", "add", "probe", "type", "vrf", "table", "7"]
        ).returncode
        == 0
    )
    n1.exec(["ip", "-n", "chained", "link", "del", "probe"])
    chain = network(VRF)
    if not has_vrf:
        with pytest.raises(CniError, match="could not add VRF blue: operation not supported"):
            n1.runtime().add(chain, sandbox)
        return

    result, _ = n1.runtime().add(chain, sandbox)
    try:
        n1.runtime().check(chain, sandbox, result)
        assert repairs_and_leaves(n1, shown(n1))
        assert "default" in n1.exec(["ip", "-n", "chained", "route", "show", "vrf", "blue"]).stdout
    finally:
        n1.runtime().delete(chain, sandbox, result)
