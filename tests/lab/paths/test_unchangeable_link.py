"""The router creates its tunnel again if the kernel cannot correct it."""

import json

import pytest

from tests.waiting import wait_until
from weave_lab import Lab, LabSpec
from weave_lab.command import check
from weave_lab.traffic import unreachable_pairs

pytestmark = pytest.mark.lab


def links(node):
    return {link["ifname"]: link for link in json.loads(check([*node.enter(), "ip", "-j", "link"]))}


def test_tunnel_is_created_again_and_other_links_stay():
    with Lab.up(LabSpec(name="t-unchangeable", nodes=2)) as lab:
        pods = [node.add_pod("a") for node in lab.nodes()]
        node = lab.node("n1")
        node.stop("router")
        # A lower device limits the MTU of a tunnel.
        commands = "link add small mtu 1400 type bridge\nlink set vxlan-6784 type vxlan dev small\n"
        check(
            [*node.enter(), "ip", "-batch", "-"], stdin=f"{commands}link set vxlan-6784 mtu 1300\n"
        )
        before = links(node)

        node.start("router")

        wait_until(lambda: links(node).get("vxlan-6784", {}).get("mtu") == 1450, 30)
        node.wait_ready()
        assert unreachable_pairs(pods) == []
        after = links(node)
        # The router's own test pods come and go.
        kept = ["small", "weave", pods[0].record.result["interfaces"][0]["name"]]
        assert [after[name]["ifindex"] for name in kept] == [before[n]["ifindex"] for n in kept]
        assert "the kernel refused" not in node.log("router")
