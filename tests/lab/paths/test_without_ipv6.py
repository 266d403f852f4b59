"""A node whose kernel was started without IPv6, next to one with IPv6."""

from __future__ import annotations

from functools import partial

import pytest

from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node, traffic

pytestmark = pytest.mark.lab

# The output of such a kernel: no device can have an IPv6 address, and the sysctls do not exist.
_NO_IPV6 = """
sysctl -qw net.ipv6.conf.all.disable_ipv6=1 net.ipv6.conf.default.disable_ipv6=1
mount -t tmpfs none /proc/sys/net/ipv6
"""


def test_nodes_with_and_without_ipv6_connect_their_pods() -> None:
    lab = Lab.create(LabSpec(name="without6", nodes=2))
    try:
        n1, n2 = lab.nodes()
        n1.exec(["sh", "-ec", _NO_IPV6])
        lab.start()
        pods = [node.add_pod("pod") for node in (n1, n2)]

        assert traffic.unreachable_pairs(pods) == []
        for node in (n1, n2):
            wait_until(partial(_is_probed, node))
            assert "Problem" not in node.exec(["weave", "status"]).stdout
    finally:
        lab.down()


def _is_probed(node: Node) -> bool:
    connections = node.exec(["weave", "status", "connections"]).stdout
    return "established" in connections and "rtt=" in connections and "mtu=1450" in connections
