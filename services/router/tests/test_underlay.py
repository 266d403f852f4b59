"""How the devices to peers and to the outside determine MTU and source address."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.router.tests.test_plan import BASE
from weave_model.prefix import Family, Prefix
from weave_router.core.planner import tunnels
from weave_router.core.underlay import Underlay, Uplink, Way

FIRST, SECOND = Prefix.parse("10.99.0.1"), Prefix.parse("10.98.0.1")
IPV4 = {Family.IPV4}
LOOPBACK = Uplink(FIRST, "lo", 65536, is_loopback=True)
ETH0 = Uplink(FIRST, "eth0", 1500)


def way(link: str, mtu: int, source: Prefix | None = FIRST) -> Way:
    return Way(Family.IPV4, link, mtu, source)


@pytest.mark.parametrize(
    ("around", "mtu"),
    [
        (Underlay((ETH0,)), 1500),
        (Underlay((LOOPBACK,)), 1500),
        (Underlay((LOOPBACK,), frozenset({way("eth0", 9000), way("eth1", 4000)})), 4000),
        (Underlay((ETH0,), frozenset({way("eth1", 9000)})), 9000),
        (Underlay((ETH0,), frozenset({way("eth1", 9000)}), frozenset({way("eth0", 1500)})), 9000),
        (Underlay((ETH0,), outside=frozenset({way("vpn0", 1280)})), 1500),
        (Underlay((ETH0,), outside=frozenset({way("eth0", 1400)})), 1400),
        # A default route of a family that no pod has.
        (Underlay((ETH0,), outside=frozenset({Way(Family.IPV6, "sit0", 1280)})), 1500),
    ],
)
def test_mtu_is_that_of_the_smallest_device_to_peers(around: Underlay, mtu: int) -> None:
    assert around.narrowest(Family.IPV4).mtu == mtu


@pytest.mark.parametrize(
    ("outside", "families", "mtu"),
    [
        (1500, IPV4, 1450),
        (1200, IPV4, 1200),
        (1200, {Family.IPV6}, 1450),
    ],
)
def test_pod_mtu_fits_the_way_outside(outside: int, families: set[Family], mtu: int) -> None:
    around = Underlay((ETH0,), outside=frozenset({way("vpn0", outside)}))

    assert around.pod_mtu(1450, families) == mtu


@pytest.mark.parametrize(
    ("uplinks", "sources", "is_routed"),
    [
        ((ETH0,), (FIRST,), False),
        ((ETH0, Uplink(SECOND, "eth1", 1500)), (FIRST, SECOND), True),
        ((ETH0, Uplink(SECOND, "eth1", 1500)), (FIRST, Prefix.parse("10.98.0.7")), False),
        ((ETH0, Uplink(SECOND, "eth1", 1500)), (), False),
    ],
)
def test_routes_choose_source_only_among_addresses_that_peers_know(
    uplinks: tuple[Uplink, ...], sources: tuple[Prefix, ...], *, is_routed: bool
) -> None:
    ways = frozenset(way("eth0", 1500, source) for source in sources)

    assert Underlay(uplinks, ways).routes_choose_source is is_routed


@pytest.mark.parametrize("is_routed", [False, True])
def test_tunnel_device_has_a_source_address_that_peers_know(*, is_routed: bool) -> None:
    options = replace(BASE.options, routes_choose_source=is_routed)

    (tunnel,) = (link for link in tunnels.devices(options) if link.vxlan is not None)

    assert tunnel.vxlan is not None
    assert tunnel.vxlan.local == (None if is_routed else BASE.options.underlay[0])
