"""The MTU of pods can leave room for encryption before it is turned on."""

from __future__ import annotations

import pytest

from weave_model.prefix import Family, Prefix
from weave_router.core.encryption import Mode
from weave_router.core.paths.peer_paths import PeerPaths
from weave_router.core.settings import Settings
from weave_router.core.underlay import Underlay, Uplink, Way
from weave_router.node.facts import HostFacts
from weave_router.node.node import Node

RANGES = (Prefix.parse("10.32.0.0/12"),)


def node(settings: Settings, mode: Mode, address: str = "192.0.2.1", mtu: int = 1500) -> Node:
    underlay = Underlay((Uplink(Prefix.parse(address), "eth0", mtu),))
    return Node(settings, host=HostFacts(underlay=underlay), paths=PeerPaths(mode))


@pytest.mark.parametrize("mode", Mode)
@pytest.mark.parametrize(("address", "mtu"), [("192.0.2.1", 1390), ("2001:db8::1", 1350)])
def test_a_reserved_mtu_is_the_same_in_all_modes(mode: Mode, address: str, mtu: int) -> None:
    assert node(Settings(ipalloc_range=RANGES, reserve_mtu=True), mode, address).mtu == mtu


def test_no_room_is_left_by_default() -> None:
    assert node(Settings(ipalloc_range=RANGES), Mode.OFF).mtu == 1450


def test_no_room_is_left_if_the_rest_is_too_small_for_ipv6() -> None:
    assert node(Settings(ipalloc_range=RANGES, reserve_mtu=True), Mode.OFF, mtu=1380).mtu == 1330


def test_tunnels_carry_the_packets_of_a_configured_mtu() -> None:
    made = node(Settings(ipalloc_range=RANGES, mtu=1450, reserve_mtu=True), Mode.OFF)

    assert list(made.tunnel_mtus.values()) == [1450]


def test_narrow_way_outside_leaves_pods_the_mtu_of_ipv6() -> None:
    made = node(Settings(ipalloc_range=(*RANGES, Prefix.parse("fd00:32::/48"))), Mode.OFF)
    vpn = frozenset({Way(Family.IPV4, "vpn0", 1200)})

    made.host.learn_underlay(Underlay(made.host.underlay.uplinks, outside=vpn))

    assert (made.mtu, made.pod_mtu) == (1450, 1280)
