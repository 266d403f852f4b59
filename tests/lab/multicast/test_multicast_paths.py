"""Multicast takes each kind of path. In the virtual machine, the kernel's WireGuard encrypts."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.debian_kernel.underlay import firewall
from tests.lab.encryption import encrypted_lab
from tests.lab.multicast.members import DUAL_STACK, assert_groups_work, joined, shell
from tests.lab.paths.test_paths import paths
from tests.waiting import wait_until
from weave.router.v1 import router_pb2
from weave_lab import Lab, LabSpec
from weave_lab.groups import GroupSocket

pytestmark = pytest.mark.lab

_PROGRAMS = Path(__file__).parents[3] / "services/router/bpf/build/flow_cache.o"
# Counts what enters a node and is neither WireGuard nor the mesh, and is larger than a trial.
_WATCH = """nft 'table netdev watch { chain c { type filter hook ingress device eth0 priority 0
    meta l4proto != tcp th dport != 6785-6786 meta length > 300 counter; }; }'"""


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("relays", [False, True])
def test_copies_are_encrypted(relays: bool) -> None:
    secret = "a-long-secret-for-the-groups"
    with encrypted_lab.encrypted_lab("t-castwg", secret, 2 + relays, variables=DUAL_STACK) as lab:
        source, *pods = [node.pod("a") for node in lab.nodes()]
        encrypted_lab.wait(lab, encrypted_lab.is_encrypted)
        if relays:
            lab.cut("n1", "n3")
            encrypted_lab.until(lambda: paths(source.node)["n3"]["Kind"] != "relay")
        shell(pods[-1].node, _WATCH)

        assert_groups_work(source, pods)

        assert "packets 0 " in shell(pods[-1].node, "nft list table netdev watch")


@pytest.mark.timeout(600)
def test_copies_take_the_tcp_path() -> None:
    secret = "a-long-secret-for-the-groups"
    with (
        encrypted_lab.encrypted_lab("t-casttcp", secret, variables=DUAL_STACK) as lab,
        firewall(encrypted_lab.wire(lab), "meta l4proto udp"),
    ):
        encrypted_lab.wait(lab, lambda s: [p.kind for p in s.paths] == [router_pb2.PATH_KIND_TCP])

        assert_groups_work(lab.node("n1").pod("a"), [lab.node("n2").pod("a")])


@pytest.mark.parametrize(
    ("variables", "kind", "groups"),
    [
        ({**DUAL_STACK, "WEAVE_DIRECT": "1"}, "direct", ()),
        (
            {**DUAL_STACK, "WEAVE_FAST_PATH": "auto", "WEAVE_PROGRAMS": str(_PROGRAMS)},
            "vxlan",
            (),
        ),
        ({**DUAL_STACK, "WEAVE_BASE_PORT": "6793", "NO_MASQ_LOCAL": "0"}, "vxlan", ()),
        ({"IPALLOC_RANGE": "fd00:32::/64"}, "vxlan", ("ff15::1", "ff02::fb")),
    ],
    ids=["direct", "fast-path", "other-port", "only-ipv6"],
)
def test_members_get_each_datagram_once(
    variables: dict[str, str], kind: str, groups: tuple[str, ...]
) -> None:
    with Lab.up(LabSpec(name="t-castpath", nodes=2, environment=variables)) as lab:
        n1, n2 = lab.nodes()
        source, *pods = n1.add_pod("a"), n1.add_pod("b"), n2.add_pod("c")
        encrypted_lab.until(lambda: paths(n1)["n2"]["Kind"] != kind)

        assert_groups_work(source, pods, groups)

        with encrypted_lab.router_of(n1) as router:
            status = router.GetStatus(router_pb2.GetStatusRequest())
        assert bool(status.fast_path.reason) != ("WEAVE_FAST_PATH" in variables)


def test_members_with_a_smaller_mtu_get_large_datagrams() -> None:
    with Lab.create(LabSpec(name="t-castmtu", nodes=2, environment=DUAL_STACK)) as lab:
        n1, n2 = lab.nodes()
        shell(n1, "ip link set eth0 mtu 9000")
        lab.start()
        large, small = n1.add_pod("a"), n2.add_pod("b")
        assert "mtu 89" in shell(large, "ip link show eth0")

        for group in ("239.1.8.1", "ff15::81"):
            with GroupSocket(large, group) as sender, joined(group, [small]) as members:
                sender.reach(members)
                for size in (1472, 4000, 12000):
                    sender.say(bytes(size))
                    assert members[0].collect([bytes(size)], 5) == [bytes(size)], (group, size)
        assert_groups_work(small, [large])
        assert "224.0.0.0/4" not in shell(small, "ip route")
        assert shell(large, "ip rule") == shell(small, "unshare --net ip rule")

        shell(n2, "ip link set eth0 mtu 9000")
        wait_until(lambda: "224.0.0.0/4" not in shell(large, "ip route"))
