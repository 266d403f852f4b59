"""`weave attach net:SUBNET` isolates, in both families, with encryption and with the fast path."""

from contextlib import ExitStack
from dataclasses import dataclass

import pytest

from tests.lab.encryption import encrypted_lab
from tests.lab.multicast.members import joined, shell
from tests.lab.multicast.test_multicast_paths import _PROGRAMS
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node
from weave_lab.groups import BROADCAST, GroupSocket

pytestmark = pytest.mark.lab

RANGES = {
    "IPALLOC_RANGE": "10.32.0.0/12,fd00:32::/48",
    "IPALLOC_DEFAULT_SUBNET": "10.32.0.0/16,fd00:32::/64",
}
WORDS = {
    "red": "net:10.33.1.0/24 net:fd00:32:0:1::/64",
    "blue": "net:10.33.2.0/24 net:fd00:32:0:2::/64",
    "plain": "net:default",
}
# n2 does not know the blue subnet.
PLACES = {"n1": ("red", "blue", "plain"), "n2": ("red", "plain")}


@dataclass
class Container:
    node: Node
    name: str
    addresses: list

    def enter(self):
        return [*self.node.enter(), "ip", "netns", "exec", self.name]


def attached(node, name, words):
    shell(node, f"ip netns add {name}; ip -n {name} link set lo up")
    printed = shell(node, f"weave attach --interface eth0 {words} {name}")
    return Container(node, name, [each.partition("/")[0] for each in printed.split()])


@pytest.fixture(
    scope="module", params=["encrypted", pytest.param("fast", marks=pytest.mark.nightly)]
)
def containers(request):
    is_fast = request.param == "fast"
    fast = {**RANGES, "WEAVE_FAST_PATH": "auto", "WEAVE_PROGRAMS": str(_PROGRAMS)}
    with (
        Lab.up(LabSpec(name="t-subnets", nodes=2, environment=fast))
        if is_fast
        else encrypted_lab.encrypted_lab("t-subnets", "a-secret-for-subnets", 2, variables=RANGES)
    ) as lab:
        if not is_fast:
            encrypted_lab.wait(lab, encrypted_lab.is_encrypted)
        yield [attached(n, name, WORDS[name]) for n in lab.nodes() for name in PLACES[n.name]]


def assert_isolated(containers, sockets, send):
    """Single datagrams, so each direction counts by itself."""
    heard = [set() for _ in containers]
    expected = [
        {bytes([n]) for n, a in enumerate(containers) if a.name == b.name} for b in containers
    ]

    def is_complete():
        for number, each in enumerate(sockets):
            send(each, bytes([number]))
        for found, each in zip(heard, sockets, strict=True):
            found.update(each.heard())
        return all(map(set.issubset, expected, heard, strict=False))

    for _ in range(3):
        heard[:] = map(set.difference, heard, expected, strict=False)
        wait_until(is_complete, state=lambda: heard)

    assert heard == expected


@pytest.mark.parametrize("family", [0, 1])
def test_unicast_stays_in_its_subnet(containers, family):
    with ExitStack() as stack:
        sockets = [stack.enter_context(GroupSocket(c, c.addresses[family])) for c in containers]
        for each in sockets:
            each.bind(each.target)

        assert_isolated(
            containers, sockets, lambda s, data: [s.sendto(data, o.target) for o in sockets]
        )


@pytest.mark.parametrize("group", ["239.1.1.1", "ff15::1", "ff02::fb", BROADCAST])
def test_multicast_stays_in_its_subnet(containers, group):
    with joined(group, containers) as sockets:
        assert_isolated(containers, sockets, GroupSocket.say)


def test_a_subnet_talks_with_its_host_and_the_outside(containers):
    red, far = containers[0], containers[-1].node

    shell(
        red.node,
        f"ping -c1 -w30 {red.addresses[0]} && ip netns exec red ping -c1 -w30 {far.address}",
    )

    assert "Problem" not in shell(red.node, "weave status && weave verify")


def test_a_container_can_be_in_two_subnets(containers):
    node = containers[-1].node
    attached(node, "both", "10.33.1.77/24 net:fd00:32:0:1::/64")
    refused = node.exec(["weave", "attach", "--interface=eth0", "both"])
    shell(node, f"weave attach {WORDS['blue']} both")

    for address in (*containers[0].addresses, *containers[1].addresses):
        shell(node, f"ip netns exec both ping -c1 -w30 {address}")

    assert "detach it first" in refused.stderr
    assert "10.33.1.77" in shell(node, "weave detach both; weave detach --interface eth0 both")
    assert "both" not in shell(node, "weave ps")


def test_isolation_outlasts_the_loss_of_the_store(containers):
    node = containers[0].node
    node.kill("router")
    for path in (node.layout.state_dir / "router").glob("*.*"):
        path.unlink()

    node.start("router")
    wait_until(lambda: "DataPath: ready" in node.exec(["weave", "status"]).stdout)

    test_unicast_stays_in_its_subnet(containers, 0)
