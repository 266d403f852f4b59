"""The end of a migration removes all of the old network, and nothing else."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kernel.namespaces import Netns, netns
from tests.migration import stand_in
from tests.migration.old_host import OldHost
from weave_model.prefix import Prefix
from weave_npc.table.old_bridge import why_unfiltered
from weave_policy.facts import Pod, PodKey
from weave_router.core.old_network import OldNetwork
from weave_router.core.rules import ruleset
from weave_router.testing.features import RULES

pytestmark = pytest.mark.kernel

OF_OTHERS = """
    ip link add eth0 up type bridge
    ip address add 192.0.2.1/24 dev eth0
    ip xfrm policy add src 192.0.2.1 dst 192.0.2.9 proto udp dir out mark 7
    for program in iptables iptables-legacy; do
        $program -N KUBE-FORWARD
        $program -A FORWARD -j KUBE-FORWARD
        $program -A FORWARD -i weave-host -j ACCEPT
        $program -A FORWARD ! -i weave -p tcp --dport 25 -j DROP
        $program -A OUTPUT -m policy --dir out --pol none -m mark --mark 7 -j DROP
    done
"""
KINDS = pytest.mark.parametrize("kind", ["weave", "flannel", "calico"])


@pytest.fixture
def host() -> Iterator[Netns]:
    with netns("old") as made:
        made.run("sh", "-ec", OF_OTHERS)
        yield made


@pytest.mark.parametrize(("start", "tables"), [("10.244.0.", "iptables"), ("fd00::", "ip6tables")])
def test_bridge_that_passes_no_policy_is_named(host: Netns, start: str, tables: str) -> None:
    old, setting = [Prefix.parse(f"{start}0/16")], f"net.bridge.bridge-nf-call-{tables}"
    pods = [Pod(PodKey("shop", n), {}, (Prefix.parse(start + n),)) for n in "12"]
    assert not host.call(lambda: why_unfiltered(old, pods))

    host.run("sysctl", f"{setting}=0")

    assert f"{setting}=1" in host.call(lambda: why_unfiltered(old, pods))
    assert not host.call(lambda: why_unfiltered(old, pods[:1]))
    host.run("ip", "link", "add", "cali0123456789a", "type", "veth")
    assert not host.call(lambda: why_unfiltered(old, pods))


def test_kernel_takes_the_rules_for_both_families(host: Netns) -> None:
    both = Prefix.parse("10.244.0.0/16"), Prefix.parse("fd00:10::/56")
    options = ruleset.RulesetOptions(
        old=OldNetwork(both, frozenset({"flannel-v6.1"}), (), ("cali*", "cni0"), ("weave",)),
        features=RULES,
    )

    host.run("nft", ruleset.replacement(ruleset.text(options), ()))

    assert "snat ip6 to ip6 saddr" in host.run("nft", "list chain inet weave keep_source")


def test_removal_leaves_only_what_is_not_of_weave_net(host: Netns, tmp_path: Path) -> None:
    old = OldHost(host, "weave", tmp_path)
    old.sh("ip link add cni0 type bridge; ip address add 10.88.0.1/16 dev cni0")
    host.call(lambda: stand_in.ipset("other", "192.0.2.0/24"))
    before = old.state()
    old.install()
    old.sh(
        "ip xfrm policy add src 192.0.2.1 dst 192.0.2.2 proto udp dir out mark 0x20000 mask 0x20000"
    )
    use = "INPUT -m set --match-set weaver-no-masq-local src"
    old.sh(f"iptables -A {use}")

    assert "ipset weaver-no-masq-local: a rule" in old.remove()
    old.sh(f"iptables -D {use}")

    assert old.remove() == ""
    assert old.state() == before
    assert not host.succeeds("iptables", "-A", *use.split())
    old.sh("iptables -A INPUT -m set --match-set other src")


def test_removal_takes_weave_net_without_fastdp_and_password(host, tmp_path):
    old = OldHost(host, "weave", tmp_path)
    before = old.state()
    old.install("iptables", "--sleeve", password="")
    assert "vethwe-pcap@vethwe-bridge" in old.state()

    assert old.remove() == ""
    assert old.state() == before


def test_removal_leaves_only_what_is_not_of_flannel(host: Netns, tmp_path: Path) -> None:
    old = OldHost(host, "flannel", tmp_path)
    old.sh("ip route add 10.244.200.0/24 via 192.0.2.99")
    # With the default port this bridge is ours.
    old.sh("ip link add weave type bridge; iptables -A FORWARD -i weave -j ACCEPT")
    before = old.state()
    old.install()
    old.sh("""
        ip link add cni0 up type bridge; ip address add 10.244.1.1/24 dev cni0
        ip route add 10.244.3.0/24 via 192.0.2.2
        iptables -A FORWARD -s 10.244.0.0/16 -m comment --comment "flanneld forward" -j ACCEPT
        nft 'add table ip flannel-ipv4; add chain ip flannel-ipv4 postrtg'
    """)

    assert (old.remove(), old.remove()) == ("", "")
    assert old.state() == before
    assert "flannel" not in old.sh("nft list tables")


@pytest.mark.parametrize("mode", ["Always", "CrossSubnet"])
def test_removal_leaves_only_what_is_not_of_calico(host, tmp_path, mode):
    old = OldHost(host, "calico", tmp_path)
    old.sh("""
        ip route add 192.168.200.0/24 via 192.0.2.99
        ip route add 172.20.0.0/24 via 192.0.2.2 proto bird
        iptables -A INPUT -m comment --comment "mexicali: the office" -j ACCEPT
        ipset create california hash:ip
    """)
    before = old.state()
    old.install("iptables", f"--mode={mode}")
    old.sh("""
        ip route add blackhole 192.168.9.0/26 proto bird
        nft 'add table ip calico; add chain ip calico filter-FORWARD'
        nft 'add table arp calico-arp; add chain arp calico-arp filter-OUTPUT'
        ip link add cali0123456789a type veth
    """)
    assert "still has pods on this node (cali0123456789a)" in old.remove()
    old.sh("ip link delete cali0123456789a")

    assert (old.remove(), old.remove()) == ("", "")
    assert old.state() == before
    assert "calico" not in old.sh("nft list tables")
    assert old.sh("ipset list -name").split() == ["california"]


@pytest.mark.parametrize(
    ("kind", "address", "is_closed"),
    [
        ("calico", "192.168.1.0/32", True),
        ("calico", "", True),
        ("calico", "198.51.100.1/32", False),
        ("flannel", "", False),
        ("calico with VXLAN", "", False),
    ],
)
def test_tunl0_goes_down_only_if_it_is_that_of_calico(host, tmp_path, kind, address, is_closed):
    """A bridge stands in for it, because many kernels lack IPIP."""
    old = OldHost(host, kind.split()[0], tmp_path)
    old.install()
    if kind == "calico":
        old.sh("ip link delete vxlan.calico")
    old.sh("ip link show tunl0 || ip link add tunl0 type bridge; ip link set tunl0 up")
    if address:
        old.sh(f"ip address add {address} dev tunl0")

    assert old.remove() == ""

    assert ("tunl0" not in old.sh("ip link show up")) == is_closed
    assert "192.168." not in old.sh("ip address")


@KINDS
def test_removal_refuses_a_network_with_another_range(
    host: Netns, tmp_path: Path, kind: str
) -> None:
    old = OldHost(host, kind, tmp_path)
    old.install()
    before = old.state()

    assert "outside the ranges of the migration" in old.remove("10.200.0.0/16")
    assert old.state() == before


@KINDS
def test_legacy_rules_are_reported_until_their_program_has_run(
    host: Netns, tmp_path: Path, kind: str
) -> None:
    old = OldHost(host, kind, tmp_path)
    before = old.state()
    old.install("iptables-legacy")
    old.store_ranges()

    assert "rules of iptables-legacy" in old.remove()
    old.remove_legacy_rules()

    assert old.remove() == ""
    assert old.state() == before


def test_legacy_rules_stay_unless_a_migration_ends(host: Netns, tmp_path: Path) -> None:
    old = OldHost(host, "weave", tmp_path)
    old.install("iptables-legacy")
    before = old.state()

    old.remove_legacy_rules()
    old.store_ranges()
    old.remove_legacy_rules("WEAVE_MIGRATION_FROM=10.32.0.0/12")
    old.sh("ip link add vethwepl1234567 master weave type veth")
    old.remove_legacy_rules()
    old.sh("ip link delete vethwepl1234567")

    assert old.state() == before


def test_folders_go_only_when_a_migration_ends(host: Netns, tmp_path: Path) -> None:
    old, root = OldHost(host, "flannel", tmp_path), tmp_path / "host"
    theirs = ["run/flannel", "var/lib/cni/flannel", "var/lib/cni/networks/cbr0"]
    others = ["var/lib/cni/networks/podman"]
    for name in theirs + others:
        (root / name).mkdir(parents=True)

    def left():
        old.remove_legacy_rules(f"HOST_ROOT={root}")
        return [name for name in theirs + others if (root / name).exists()]

    assert left() == theirs + others
    old.store_ranges()
    old.sh("ip link add cni0 type bridge; ip address add 10.244.1.1/24 dev cni0")
    old.sh("ip link add pod master cni0 type veth")
    assert left() == theirs + others
    old.sh("ip link delete pod")
    assert left() == others


# The last rule is where some releases of kube-router have it.
K3S_POLICIES = """
    ipset create KUBE-SRC-AAAA hash:ip
    ipset create inet6:KUBE-DST-AAAA hash:ip family inet6
    for chain in ROUTER-FORWARD POD-FW-AAAA NWPLCY-AAAA; do {0} -N KUBE-$chain; done
    {0} -I FORWARD -j KUBE-ROUTER-FORWARD
    {0} -A KUBE-ROUTER-FORWARD -d 10.40.0.2 -j KUBE-POD-FW-AAAA
    {0} -A KUBE-POD-FW-AAAA -j KUBE-NWPLCY-AAAA
    {0} -A KUBE-NWPLCY-AAAA -m set --match-set KUBE-SRC-AAAA src -j RETURN
    {0} -A FORWARD -m mark --mark 0x20000/0x20000 -j ACCEPT -m comment \\
        --comment "KUBE-ROUTER rule to explicitly ACCEPT traffic that comply to network policies"
"""


def test_policy_rules_of_k3s_go_and_flannel_stays(host: Netns, tmp_path: Path) -> None:
    old = OldHost(host, "flannel", tmp_path)
    old.install()
    old.sh("ipset create KUBE-CLUSTER-IP hash:ip")
    before = old.state()
    old.sh(K3S_POLICIES.format("iptables"))

    assert old.remove_k3s_policies() == ""

    assert old.state() == before
    assert old.sh("ipset list -name").split() == ["KUBE-CLUSTER-IP"]


@pytest.mark.parametrize("iptables", ["iptables", "iptables-legacy"])
def test_finish_alone_leaves_kube_router(host: Netns, tmp_path: Path, iptables: str) -> None:
    old = OldHost(host, "flannel", tmp_path)
    old.sh(K3S_POLICIES.format(iptables))
    before = old.state()
    old.install(iptables)
    old.store_ranges()

    old.remove_legacy_rules()

    assert (old.remove(), old.state()) == ("", before)


def test_legacy_policy_rules_of_k3s_need_the_init_container(host: Netns, tmp_path: Path) -> None:
    old = OldHost(host, "flannel", tmp_path)
    before = old.state()
    old.sh(K3S_POLICIES.format("iptables-legacy"))
    old.store_ranges()
    assert "iptables-legacy" in old.remove_k3s_policies()

    old.remove_legacy_rules("K3S_POLICIES=true")

    assert (old.remove_k3s_policies(), old.state()) == ("", before)
    assert old.sh("ipset list -name").split() == []
