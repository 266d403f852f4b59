"""Our rule in a foreign chain overrides its catch-all refusal, and no other rule."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.kernel import packets
from weave_router.core.rules import ruleset
from weave_router.core.state import Accept

pytestmark = pytest.mark.kernel

CHAINS = frozenset(Accept(family, "filter", "FORWARD") for family in ("ip", "ip6", "inet"))
BAN = "-p udp --dport 5432"
IPTABLES = {
    "policy": f"-P FORWARD DROP; -A FORWARD {BAN} -j DROP",
    "Docker": f"-P FORWARD DROP; -N U; -A FORWARD -j U; -A U {BAN} -j DROP; -A U -j RETURN",
    "RHEL": f"-A FORWARD {BAN} -j DROP; -A FORWARD -m comment --comment rest -j REJECT",
    "ufw": f"-N U; -N R; -A FORWARD -j U; -A FORWARD -j R; -A U {BAN} -j DROP; -A R -j REJECT",
    "behind a jump": f"-N U; -A FORWARD -j U; -A U {BAN} -j DROP; -A U -j DROP",
    "behind a goto": f"-P FORWARD DROP; -N U; -A FORWARD -g U; -A U {BAN} -j DROP",
    "shared refusal": (
        f"-N R; -A R -p udp --dport 137 -j DROP; -A R -j REJECT; -A FORWARD {BAN} -j R;"
        "-A FORWARD -j R"
    ),
    "allow list": (
        f"-N U; -A U -p udp -j RETURN; -A U -j DROP; -A FORWARD -j U; -A FORWARD {BAN} -j DROP"
    ),
    "resets": (
        f"-A FORWARD {BAN} -j DROP; -A FORWARD -p tcp -j REJECT --reject-with tcp-reset;"
        "-A FORWARD -j REJECT"
    ),
    "new connections": f"-A FORWARD {BAN} -j DROP; -A FORWARD -m state --state NEW -j REJECT",
    "jump of new connections": (
        f"-N R; -A R -j DROP; -A FORWARD {BAN} -j DROP; -A FORWARD -m state --state NEW -j R"
    ),
    "ban of a protocol": (
        "-A FORWARD -p udp -j REJECT; -A FORWARD -i eth9 -j ACCEPT; -A FORWARD -j REJECT"
    ),
    "ban in a shared chain": (
        f"-N R; -A R {BAN} -j DROP; -A R -j REJECT; -A FORWARD -i eth9 -j R; -A FORWARD -j R"
    ),
}
REFUSAL = "udp dport 137 drop; reject"
# The rules of the chains FORWARD, L and R.
JUMPS = [
    ("udp dport 5432 drop; ct state established accept; ct state new jump R", "", "drop"),
    ("udp dport 5432 drop; ct state established accept; ct state new goto R", "", "drop"),
    ("udp dport 5432 jump L; jump R", "counter; jump R", REFUSAL),
    ("udp dport vmap { 5432 : jump R }; jump R", "", REFUSAL),
    ("iifname eth9 jump R; jump R", "", "udp dport 5432 drop; reject"),
    ("udp dport 5432 jump L; goto L", "iifname eth9 jump R; jump R", REFUSAL),
    ("iifname eth9 jump L; jump L", "udp dport 5432 jump R; jump R", REFUSAL),
    ("jump L; udp dport 5432 jump R; jump R", "goto R", REFUSAL),
    ("jump L; reject", "iifname != eth9 goto R; goto R", "udp dport 5432 drop; reject"),
]
NFT = [
    "policy drop; udp dport 5432 drop; limit rate 100/second reject",
    "policy drop; udp dport 5432 drop",
    "policy drop; udp dport vmap { 5432 : drop }; return",
    "udp dport 5432 drop; reject with tcp reset; counter log reject",
    "udp dport 5432 drop; ct state new,invalid drop",
    "udp dport 5432 drop; reject with icmp host-prohibited; reject with icmpv6 no-route",
]


@pytest.fixture(autouse=True)
def _test_packets_were_refused(a):
    a.inputs = replace(a.inputs, refusing=CHAINS)
    yield
    a.drop_foreign()


def iptables(node, commands):
    lines = [f"{p}-nft {each}" for p in ("iptables", "ip6tables") for each in commands.split(";")]
    node.netns.run("sh", "-ec", "\n".join(lines))


def forward_chain(node, rules):
    hook = "type filter hook forward priority 0"
    node.foreign(f"table inet filter {{ chain FORWARD {{ {hook}; {rules}; }} ; }}")


def assert_only_the_ban_holds(a, b):
    source, target = a.pods[0].netns, b.pods[0]
    for address in (target.ip, target.ip6):
        with packets.udp_socket(target.netns, 5432, packets.family_of(address)) as banned:
            packets.send_datagram(source, address, 5432, b"banned")
            assert packets.can_talk_tcp(source, target.netns, address)
            assert packets.received(banned) is None
    assert a.reconcile() == []


@pytest.mark.parametrize("kind", IPTABLES)
def test_named_rule_of_iptables_stays_in_force(a, b, kind):
    iptables(a, IPTABLES[kind])

    a.reconcile()

    assert_only_the_ban_holds(a, b)
    assert "--mark 0x100000/0x100000" in a.netns.run("iptables-nft", "-S", "FORWARD")


@pytest.mark.parametrize("rules", NFT)
def test_named_rule_of_nft_stays_in_force(a, b, rules):
    forward_chain(a, rules)

    a.reconcile()

    assert_only_the_ban_holds(a, b)


@pytest.mark.parametrize(("forward", "between", "last"), JUMPS)
def test_only_the_jump_for_all_packets_skips_a_refusal(a, b, forward, between, last):
    a.foreign(f"table inet filter {{ chain R {{ {last}; }}; chain L {{ {between}; }}; }}")
    forward_chain(a, forward)

    a.reconcile()

    assert_only_the_ban_holds(a, b)


def test_iptables_restores_our_rules_for_a_shared_chain(a, b):
    iptables(a, IPTABLES["shared refusal"])
    a.reconcile()

    for program in ("iptables-nft", "ip6tables-nft"):
        assert "-j MARK" in a.netns.run(f"{program}-save")
        a.netns.run("sh", "-ec", f"{program}-save | {program}-restore")

    assert_only_the_ban_holds(a, b)


def test_our_rule_moves_behind_an_appended_rule_also_after_a_restore(a, b):
    iptables(a, "-P FORWARD DROP")
    a.reconcile()
    a.netns.run("sh", "-ec", "iptables-nft-save | iptables-nft-restore")
    iptables(a, f"-A FORWARD {BAN} -j DROP")

    a.reconcile()

    assert_only_the_ban_holds(a, b)
    assert a.netns.run("iptables-nft", "-S").count("weave-net") == 1


def test_rules_that_felix_keeps_last_stay_last(a, b):
    sign = "-A FORWARD -m comment --comment cali:S93hcgKJrXEqnTfs"
    last = f"{sign} -m mark --mark 0x400/0x400 -j ACCEPT; {sign} -j MARK --set-xmark 0x400/0x400"
    iptables(a, f"-P FORWARD DROP; -A FORWARD {BAN} -j DROP; {last}")

    a.reconcile()

    assert_only_the_ban_holds(a, b)
    rules = a.netns.run("iptables-nft", "-S", "FORWARD").splitlines()
    assert ["weave-net" in each for each in rules[-3:]] == [True, False, False]


def test_rule_of_a_former_release_moves(a, b):
    former = f'meta mark & 0x100000 == 0x100000 accept comment "{ruleset.FOREIGN_COMMENT}"'
    forward_chain(a, f"policy drop; {former}; udp dport 5432 drop")

    a.reconcile()

    assert_only_the_ban_holds(a, b)


def test_packets_of_pods_are_not_logged_as_refused(a, b):
    forward_chain(a, "policy drop; counter log prefix refused")

    a.reconcile()

    assert a.pods[0].ping(b.pods[0].ip, count=1)
    assert "counter packets 0 " in a.netns.run("nft", "list table inet filter")


def test_our_rules_leave_with_the_catch_all(a):
    iptables(a, IPTABLES["behind a jump"])
    a.reconcile()
    iptables(a, "-D U -j DROP")

    a.reconcile()

    assert "weave-net" not in a.netns.run("iptables-nft", "-S")
