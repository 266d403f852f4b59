"""Changes inside a pod's sandbox after its ADD."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node, Pod

pytestmark = pytest.mark.lab

# As in a container: /proc/sys is read-only, and the sysctls of the host are mounted elsewhere.
_READ_ONLY = """
mkdir -p /run/host-sys && mount --bind /proc/sys /run/host-sys
mount --bind /proc/sys /proc/sys && mount -o remount,bind,ro /proc/sys
"""


@pytest.fixture(scope="module")
def n1() -> Iterator[Node]:
    with Lab.up(LabSpec(name="t-sandboxes", nodes=1)) as lab:
        node = lab.node("n1")
        assert node.exec(["sh", "-ec", _READ_ONLY]).returncode == 0
        node.kill("router")
        node.start("router", arguments=["--proc-sys=/run/host-sys"])
        node.wait_ready()
        yield node


@pytest.fixture
def pod(n1: Node) -> Iterator[Pod]:
    yield n1.add_pod("pod")
    n1.delete_pod("pod")


def is_reached(pod: Pod) -> bool:
    return pod.node.exec(["ping", "-n", "-c1", "-W1", pod.address]).returncode == 0


def test_router_restores_an_address_when_sysctls_are_read_only(n1: Node, pod: Pod) -> None:
    pod.exec(["ip", "addr", "del", f"{pod.address}/32", "dev", "eth0"])

    lost = f"address is missing instead of {pod.address}/32 (repaired)"
    wait_until(lambda: lost in n1.exec(["weave", "status"]).stdout)
    assert is_reached(pod)
    assert "Read-only" not in n1.log("router")


def test_pod_keeps_its_changed_default_route(n1: Node, pod: Pod) -> None:
    """A VPN client or another network replaces the route like this."""
    for command in (
        "ip link add net1 type veth peer name far",
        "ip addr add 192.168.77.2/24 dev net1",
        "ip link set far up",
        "ip link set net1 up",
        "ip route replace default via 192.168.77.1 dev net1",
        # The router sees this change last and must repair it.
        "ip neigh del 169.254.1.1 dev eth0",
    ):
        assert pod.exec(command.split()).returncode == 0

    neighbours = ["ip", "neigh", "show", "nud", "permanent"]
    wait_until(lambda: "169.254.1.1" in pod.exec(neighbours).stdout)
    routes = json.loads(pod.exec(["ip", "-j", "route", "show", "default"]).stdout)
    assert [route["dev"] for route in routes] == ["net1"]
    assert "(not repaired)" not in n1.exec(["weave", "status"]).stdout


def test_pod_can_add_a_route_through_its_gateway(pod: Pod) -> None:
    done = pod.exec(["ip", "route", "add", "203.0.113.7/32", "via", "169.254.1.1"])

    assert done.returncode == 0, done.stderr


def _run(place: Node | Pod, commands: str) -> str:
    done = place.exec(["sh", "-ec", commands])
    assert done.returncode == 0, done.stderr
    return done.stdout


def _answers_by(pod: Pod, client: str) -> str:
    (route,) = json.loads(_run(pod, f"ip -j route get {client} from {pod.address}"))
    return str(route["dev"])


@pytest.mark.parametrize(
    "kind",
    ["link eth0 type macvlan mode bridge", "type veth peer name far"],
    ids=["macvlan", "veth"],
)
def test_second_interface_with_only_an_address_takes_no_answers(
    n1: Node, pod: Pod, kind: str
) -> None:
    """The client of a NodePort may be in the network of that interface."""
    _run(n1, f"ip link add name net1 netns {pod.record.sandbox.netns} {kind}")
    if "far" in kind:
        _run(n1, "ip link set far up")
    _run(pod, "ip address add 192.168.78.2/24 dev net1; ip link set net1 up")

    wait_until(lambda: _answers_by(pod, "192.168.78.9") == "eth0", 10)
    _run(pod, "ip link delete net1")


def test_networks_inside_a_pod_get_the_answers_of_its_address(pod: Pod) -> None:
    """A VPN server has such a route to its clients, and Docker such a bridge."""
    _run(
        pod,
        "ip tuntap add tun0 mode tun; ip address add 10.8.0.1 peer 10.8.0.2 dev tun0;"
        "ip link set tun0 up; ip route add 10.8.0.0/24 via 10.8.0.2;"
        "ip link add docker0 up type bridge; ip address add 172.17.0.1/16 dev docker0;"
        # The router sees this change last and must repair it.
        "ip neigh del 169.254.1.1 dev eth0",
    )

    wait_until(lambda: "169.254.1.1" in _run(pod, "ip neigh show nud permanent"))
    assert _answers_by(pod, "10.8.0.6") == "tun0"
    assert _answers_by(pod, "172.17.0.2") == "docker0"
