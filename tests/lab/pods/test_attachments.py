"""Pods with several attachments: packets pass between all pairs in any order,
network and address family."""

from __future__ import annotations

import itertools
import json
import shutil
from collections.abc import Iterator
from dataclasses import dataclass, field
from ipaddress import ip_address
from typing import Any

import pytest

from tests.waiting import wait_until
from weave_lab import Lab, Node, Pod

pytestmark = pytest.mark.lab


@dataclass
class Sandbox:
    """A namespace of a node, and its addresses by interface."""

    node: Node
    name: str
    addresses: dict[str, list[str]] = field(default_factory=dict)
    networks: dict[str, str] = field(default_factory=dict)

    def attach(self, interface: str, network: str = "weave", **config: Any) -> dict[str, Any]:
        """Runs ADD and fails if it fails."""
        result: dict[str, Any] = json.loads(self._call("ADD", interface, network, config))
        self.networks[interface] = network
        self.addresses[interface] = [ip["address"].split("/")[0] for ip in result["ips"]]
        return result

    def detach(self, interface: str) -> None:
        """Runs DEL and fails if it fails."""
        self._call("DEL", interface, self.networks[interface], {})
        del self.addresses[interface]

    def run(self, *argv: str) -> str:
        """Runs a command inside and fails if it fails."""
        done = self.node.exec(["ip", "netns", "exec", self.name, *argv])
        assert done.returncode == 0, f"{' '.join(argv)}: {done.stderr}{done.stdout}"
        return done.stdout

    def unreachable(self, peer: Pod) -> list[str]:
        """The failed pings: from a peer and from the node to each address, and from the sandbox."""
        failed = []
        for address in itertools.chain(*self.addresses.values()):
            failed += [f"peer to {address}"] * (not _pings(peer.exec, address))
            failed += [f"node to {address}"] * (not _pings(self.node.exec, address))
        inside = ["ip", "netns", "exec", self.name]
        for address in (*peer.addresses, self.node.address):
            done = self.node.exec([*inside, "ping", "-n", "-c1", "-W3", address])
            failed += [f"sandbox to {address}"] * (done.returncode != 0)
        for interface, own in self.addresses.items():
            for address in own:
                to = next(a for a in peer.addresses if (":" in a) == (":" in address))
                for source in (interface, address):
                    done = self.node.exec([*inside, "ping", "-n", "-c1", "-W3", "-I", source, to])
                    failed += [f"{source} to {to}"] * (done.returncode != 0)
        return failed

    def _call(self, command: str, interface: str, network: str, config: dict[str, Any]) -> str:
        environ = {
            "CNI_COMMAND": command,
            "CNI_CONTAINERID": self.name,
            "CNI_NETNS": f"/run/netns/{self.name}",
            "CNI_IFNAME": interface,
            "CNI_PATH": "/opt/cni/bin",
        }
        config = {"cniVersion": "1.0.0", "name": network, "type": "weave-net", **config}
        done = self.node.runtime().call("weave-net", environ, json.dumps(config))
        assert done.status == 0, f"{command} {interface}: {done.stdout}"
        return str(done.stdout)


def _pings(run: Any, address: str) -> bool:
    return bool(run(["ping", "-n", "-c1", "-W3", address]).returncode == 0)


@pytest.fixture(scope="module")
def lab(dual_stack: Lab) -> Lab:
    return dual_stack


@pytest.fixture(scope="module")
def peer(lab: Lab) -> Pod:
    return lab.node("n2").add_pod("peer")


@pytest.fixture
def sandbox(lab: Lab) -> Iterator[Sandbox]:
    node = lab.node("n1")
    made = Sandbox(node, "several")
    node.exec(["ip", "netns", "add", made.name])
    made.run("ip", "link", "set", "lo", "up")
    # Many hosts have this setting.
    made.run("sysctl", "-qw", "net.ipv4.conf.all.rp_filter=1")
    yield made
    for interface in list(made.addresses):
        made.detach(interface)
    node.exec(["ip", "netns", "del", made.name])


@pytest.mark.parametrize("first_to_go", ["eth0", "net1", "net2"])
def test_all_addresses_are_reachable_after_any_detach(
    sandbox: Sandbox, peer: Pod, first_to_go: str
) -> None:
    sandbox.attach("eth0")
    assert sandbox.unreachable(peer) == []
    sandbox.attach("net1")
    assert sandbox.unreachable(peer) == []
    sandbox.attach("net2", network="other")
    assert sandbox.unreachable(peer) == []

    sandbox.detach(first_to_go)
    assert sandbox.unreachable(peer) == []

    sandbox.attach("again")
    assert sandbox.unreachable(peer) == []


def test_pod_uses_its_first_interface_by_default(sandbox: Sandbox, peer: Pod) -> None:
    for interface in ("net1", "eth0", "net2"):
        sandbox.attach(interface)

    for family, target in zip(("-4", "-6"), peer.addresses, strict=True):
        (route,) = json.loads(sandbox.run("ip", "-j", family, "route", "get", target))
        assert (route["dev"], route["prefsrc"]) in (
            ("net1", address) for address in sandbox.addresses["net1"]
        )


@pytest.mark.parametrize("families", [(0, 1), (1, 0)])
def test_attachments_with_different_address_families_work(
    sandbox: Sandbox, peer: Pod, families: tuple[int, int]
) -> None:
    """Another IPAM plugin may assign only one address."""
    shutil.copy("/usr/lib/cni/static", sandbox.node.layout.bin_dir)
    both = sandbox.attach("probe")["ips"]
    sandbox.detach("probe")
    for interface, family in zip(("eth0", "net1"), families, strict=True):
        # Far from the addresses of other tests.
        address = ip_address(both[family]["address"].split("/")[0]) + 1000
        given = {"address": f"{address}/{address.max_prefixlen}"}
        sandbox.attach(interface, ipam={"type": "static", "addresses": [given]})
        assert sandbox.addresses[interface] == [str(address)]
    sandbox.attach("net2")

    assert sandbox.unreachable(peer) == []


@pytest.mark.parametrize("destination", ["0.0.0.0/0", "10.32.0.0/12", "10.0.0.0/8"])
def test_attach_accepts_a_route_that_already_exists(
    sandbox: Sandbox, peer: Pod, destination: str
) -> None:
    routes = {"type": "weave-ipam", "routes": [{"dst": destination}]}
    sandbox.attach("eth0")
    sandbox.attach("net1", ipam=routes)
    sandbox.attach("net2", ipam=routes)

    # The router notices the new routes and also gives the first interface its own table.
    wait_until(lambda: sandbox.unreachable(peer) == [])


FOREIGN = """
ip link add foreign type veth peer name gateway
ip addr add 192.168.77.2/24 dev foreign
ip link set foreign up
ip link set gateway up
ip route add default via 192.168.77.1
ip route add 10.32.0.0/12 via 192.168.77.1
ip -6 route add default via fe80::77 dev foreign
ip -6 route add fd00:32::/48 via fe80::77 dev foreign
"""


def test_addresses_are_reachable_beside_a_network_with_the_same_routes(
    sandbox: Sandbox, peer: Pod
) -> None:
    """Connections that the pod opens use the network that was there first."""
    sandbox.run("sh", "-ec", FOREIGN)
    sandbox.attach("net1")
    sandbox.attach("net2")

    failures = [f for f in sandbox.unreachable(peer) if not f.startswith("sandbox to")]
    assert failures == []
    assert "dev foreign" in sandbox.run("ip", "route", "get", peer.address)


def test_pod_is_reachable_after_another_network_replaced_its_default_route(
    sandbox: Sandbox, peer: Pod
) -> None:
    sandbox.attach("eth0")
    sandbox.run("sh", "-ec", FOREIGN.replace("route add default", "route replace default"))

    wait_until(lambda: all(_pings(peer.exec, a) for a in sandbox.addresses["eth0"]))
    assert "dev foreign" in sandbox.run("ip", "route", "get", "203.0.113.1")


def test_detach_restores_routes_and_rules_of_a_running_sandbox(sandbox: Sandbox) -> None:
    commands = [
        ("ip", family, *what) for family in ("-4", "-6") for what in (("rule",), ("route",))
    ]
    before = [sandbox.run(*command) for command in commands]
    for interface in ("eth0", "net1", "net2"):
        sandbox.attach(interface)
    for interface in ("eth0", "net1", "net2"):
        sandbox.detach(interface)

    assert [sandbox.run(*command) for command in commands] == before
