"""The table `inet weave`, byte for byte as in services/router/tests/golden.

After an intended change run `WEAVE_WRITE_GOLDEN=1 .venv/bin/pytest` with this file, and read the
difference. Together the sets of options reach every rule, so a new option belongs in one of them.
"""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path

import pytest

from weave_model.host_ports import HostPort, forwards
from weave_model.prefix import Prefix
from weave_router.core.old_network import OldNetwork
from weave_router.core.rules import ruleset, trials
from weave_router.core.rules.ruleset import RulesetOptions
from weave_router.core.rules.wireguard import Encryption
from weave_router.core.settings import Settings
from weave_router.features.fast_path.core import rules as fast_path
from weave_router.features.multicast.core import rules as multicast
from weave_router.features.node_addresses.core import rules as node_addresses
from weave_router.features.too_big.core import rules as too_big
from weave_router.testing.features import RULES

GOLDEN = Path(__file__).parent / "golden"
DEVICES = ("weave-wg", "weave-wg1")
FAST_PATH = fast_path.Rules(frozenset({"vxlan-6784", "eth0"}))


def prefixes(text: str) -> tuple[Prefix, ...]:
    return tuple(map(Prefix.parse, text.split()))


def of_link(link: str, text: str) -> frozenset[tuple[str, Prefix]]:
    return frozenset((link, prefix) for prefix in prefixes(text))


ROUTED = prefixes("192.168.0.0/16 172.20.0.0/16 fd77::/48")
OLD = OldNetwork(
    prefixes("10.244.0.0/16 fd44::/56"),
    frozenset({"flannel.1"}),
    ("eth0",),
    ("weave", "cni0"),
    ("weave",),
)
GATEWAYS = of_link("vethwepl1", "192.0.2.0/24 2001:db8::/64")
SUBNETS = of_link("vethwepl2", "10.40.1.0/24 fd00:40::/64") | of_link("vethwepl3", "10.40.1.0/24")
NODES = node_addresses.Rules(prefixes("192.168.2.2 fd00:2::2"), (6443,))
HOST_PORTS = HostPort("tcp", "", 8080, 80), HostPort("sctp", "192.0.2.1", 9, 99)
options = partial(RulesetOptions, features=RULES, tunnel_mac=bytes.fromhex("021122334455"))
OPTIONS = {
    "default": options(),
    "wireguard": options(
        encryption=Encryption(DEVICES, refuses_clear=True), features=(*RULES, FAST_PATH)
    ),
    "sleeve": options(
        encryption=Encryption(DEVICES, refuses_clear=True, is_process=True, trusts=True),
        mark_forwarded=True,
        has_policies=True,
    ),
    # While encryption is turned on or off, a node takes both kinds of packets.
    "changing-encryption": options(encryption=Encryption(DEVICES[:1])),
    "plain-host": options(
        exposed=False,
        is_plain_host=True,
        features=(*RULES, multicast.addition),
        gateways=GATEWAYS,
        subnets=SUBNETS,
    ),
    "launched": options(
        Settings(published_only=True),
        is_plain_host=True,
        encryption=Encryption(DEVICES[:1], refuses_clear=True, is_process=True),
    ),
    # Shows the order of the features in each chain.
    "everything": options(
        Settings(
            no_masq_local=False, non_masquerade_cidrs=ROUTED, direct=True, published_only=True
        ),
        exposed=False,
        mark_forwarded=True,
        encryption=Encryption(DEVICES, refuses_clear=True, trusts=True),
        features=(*RULES, FAST_PATH, multicast.addition, too_big.addition, NODES),
        old=OLD,
        has_policies=True,
        gateways=GATEWAYS,
        gateway_addresses=of_link("vethwepl1", "10.32.0.7 fd00:32::7"),
        subnets=SUBNETS,
        lan_devices=frozenset({"br0", "eth1"}),
        forwards=frozenset(forwards(HOST_PORTS, ["10.32.0.5", "fd00:32::5"])),
    ),
}


def assert_golden(name: str, text: str) -> None:
    path = GOLDEN / f"{name}.nft"
    if os.environ.get("WEAVE_WRITE_GOLDEN"):
        path.write_text(text)
    assert text == path.read_text()


@pytest.mark.parametrize("name", OPTIONS)
def test_table_equals_its_golden_file(name: str) -> None:
    assert_golden(name, ruleset.text(OPTIONS[name]))


def test_table_without_port_changes_equals_its_golden_file() -> None:
    body = ruleset.text(OPTIONS["changing-encryption"])

    assert_golden("without-port-changes", ruleset.without_port_changes(body))


def test_host_ports_stay_when_the_kernel_lets_no_rule_change_a_packet() -> None:
    body = ruleset.without_port_changes(ruleset.text(OPTIONS["everything"]))

    assert "dport 8080 dnat" in body
    assert "daddr set" not in body


def test_kernel_without_labels_gets_a_table_without_them():
    body = (GOLDEN / "default.nft").read_text()

    assert "ct label" in body
    assert "ct label" not in trials.without_labels(body)
