"""Nodes behind gateways that masquerade: pods reach each other if packets are encrypted."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import permutations

import pytest

from tests.lab.encryption.encrypted_lab import PATIENCE_S, encrypted_lab, router_of, until, wait
from tests.lab.encryption.test_encrypted_cluster import no_clear_packet
from weave.router.v1 import router_pb2
from weave_lab import Lab
from weave_lab.layout import NETNS_ROOT, UNDERLAY_IPV4
from weave_lab.pods import Pod
from weave_lab.traffic import flowing
from weave_lab.underlay import BRIDGE

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2 * PATIENCE_S)]

SECRET = "five-boxing-wizards"
# The last byte of the gateway's address, by node.
GATEWAYS = {"n1": 250, "n2": 251}
RULES = """
table ip nat {
    chain outgoing {
        type nat hook postrouting priority srcnat
        oifname outside masquerade random
    }
    chain forward {
        type filter hook forward priority filter
        iifname outside ct state new drop
    }
}
"""
NO_UDP = """
table ip firewall {
    chain forward {
        type filter hook forward priority filter
        meta l4proto udp drop
    }
}
"""


def run(*argv: str, text: str | None = None) -> None:
    subprocess.run(argv, check=True, input=text, text=True)


def put_behind_gateways(lab: Lab, rules: Callable[[str], str] = lambda _: RULES) -> None:
    """Puts a gateway before each of these nodes. It looks like a part of the others' network, but
    accepts no connections to its node. `rules` makes other rules from the node's address."""
    for name, number in GATEWAYS.items():
        wire, gateway = lab.layout.wire_netns, gateway_netns(lab.layout.name, name)
        run("ip", "netns", "add", gateway)
        inside, outside = ("ip", "-n", gateway), ("ip", "-n", wire)
        run(*outside, "link", "set", name, "netns", gateway, "name", "inside")
        run(*outside, *f"link add gw-{name} type veth peer outside netns {gateway}".split())
        run(*outside, "link", "set", f"gw-{name}", "master", BRIDGE, "up")
        run(*inside, "address", "add", f"{UNDERLAY_IPV4}.{number}/24", "dev", "outside")
        for device in ("inside", "outside"):
            run(*inside, "link", "set", device, "up")
        run(*inside, "route", "add", lab.node(name).layout.address, "dev", "inside")
        enter = entering(gateway)
        run(*enter, "sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv4.conf.inside.proxy_arp=1")
        run(*enter, "nft", "-f", "-", text=rules(lab.node(name).layout.address))


def entering(netns: str) -> tuple[str, ...]:
    return "nsenter", f"--net={NETNS_ROOT / netns}", "--"


def gateway_netns(lab: str, node: str) -> str:
    return f"{lab}-gw-{node}"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    try:
        with encrypted_lab("t-nat", SECRET, nodes=3, wiring=put_behind_gateways) as made:
            yield made
    finally:
        for name in GATEWAYS:
            run("ip", "netns", "del", gateway_netns("t-nat", name))


def is_lost(source: Pod, target: Pod) -> bool:
    return source.exec(["ping", "-n", "-c1", "-W1", target.address]).returncode != 0


def test_pods_reach_each_other_through_gateways(lab: Lab) -> None:
    """The third node relays the packets between the other two."""
    n1, n2, n3 = (node.pod("a") for node in lab.nodes())
    pairs = list(permutations((n1, n2, n3), 2))
    for source, target in pairs:
        until(partial(is_lost, source, target))

    # The routers look at the peers of WireGuard every ten seconds.
    with no_clear_packet(lab), flowing(pairs, interval_s=1.0, late_s=10.0) as stop:
        time.sleep(25)
        assert [each.lost for each in stop()] == [0] * len(pairs)


def test_no_relayed_packet_is_lost_while_the_keys_change(lab: Lab) -> None:
    n1, n2, _ = (node.pod("a") for node in lab.nodes())
    until(partial(is_lost, n1, n2))

    with flowing([(n1, n2)], interval_s=0.1, late_s=30.0) as stop:
        with router_of(lab.node("n3")) as router:
            router.RotateKeys(router_pb2.RotateKeysRequest())
        wait(lab, lambda status: status.key_round == 1)
        assert [each.lost for each in stop()] == [0]


def test_packets_take_tcp_while_a_gateway_blocks_udp(lab: Lab) -> None:
    """No node knows the address of the gateway. So the way back needs a handshake, which can take
    two minutes."""
    n1, n2, n3 = (node.pod("a") for node in lab.nodes())
    gateway = entering(gateway_netns(lab.layout.name, "n1"))
    until(partial(is_lost, n1, n3))

    def all_pods_reach_each_other() -> None:
        for source, target in permutations((n1, n2, n3), 2):
            until(partial(is_lost, source, target))

    with no_clear_packet(lab):
        run(*gateway, "nft", "-f", "-", text=NO_UDP)
        assert is_lost(n1, n3)
        all_pods_reach_each_other()

        run(*gateway, "nft", "delete table ip firewall")
        wait(lab, lambda status: all(p.kind != router_pb2.PATH_KIND_TCP for p in status.paths))
        all_pods_reach_each_other()
