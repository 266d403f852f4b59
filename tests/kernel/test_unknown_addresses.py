"""In mode `on`, a packet to an address without a known pod does not leave the node."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.debian_kernel.encrypted_nodes import set_mode
from tests.debian_kernel.underlay import count, counted
from tests.kernel.cluster import UNIVERSE4, UNIVERSE6
from tests.sleeve.nodes import encrypting_nodes
from weave_router.core.encryption import Mode

pytestmark = pytest.mark.kernel


@pytest.mark.parametrize("mode", [Mode.ON, Mode.PERMISSIVE])
def test_rules_hold_the_packet_back_without_the_route_of_the_range(mode: Mode) -> None:
    """`permissive` is the control."""
    with encrypting_nodes(underlay6=True) as (nodes, _), counted(nodes.switch):
        a, b = nodes.nodes
        rings = {
            family: replace(view, blocks=tuple(x for x in view.blocks if x.owner == a.name))
            for family, view in (a.inputs.rings or {}).items()
        }
        a.inputs = replace(a.inputs, rings=rings)
        set_mode(a, mode)

        for universe, target in ((UNIVERSE4, b.pods[0].ip), (UNIVERSE6, b.pods[0].ip6)):
            before = count(nodes.switch, "clear")
            assert not a.pods[0].ping(target)
            assert count(nodes.switch, "clear") == before

            a.netns.run("ip", "route", "del", str(universe))
            a.netns.run("ip", "route", "add", str(universe), "via", "inet6", "fd99::2")
            assert not a.pods[0].ping(target)
            assert (count(nodes.switch, "clear") == before) is (mode is Mode.ON)
