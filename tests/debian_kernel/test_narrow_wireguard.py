"""The kernel's WireGuard passes a path that has become narrower, without any probe."""

import pytest

from tests.debian_kernel.encrypted_nodes import encrypt, exchange_keys, mtu, set_mode
from tests.kernel.cluster import cluster
from tests.kernel.packets import can_talk_tcp
from tests.lab.paths import narrow_link
from weave_router.core.encryption import Mode

pytestmark = pytest.mark.kernel_wireguard


def test_large_packets_pass_a_narrower_path(monkeypatch):
    monkeypatch.setattr(narrow_link, "BRIDGE", "sw")
    with cluster(2, pods=1) as nodes:
        a, b = nodes.nodes
        for node in (a, b):
            set_mode(node, Mode.PERMISSIVE)
        exchange_keys(nodes)
        for node, other in ((a, b), (b, a)):
            set_mode(node, Mode.ON)
            encrypt(node, other)
            node.pods[0].netns.run("ip", "link", "set", "eth0", "mtu", str(mtu(node)))

        with narrow_link.narrowed(nodes.switch, (a.underlay, b.underlay), 1300):
            for address in (b.pods[0].ip, b.pods[0].ip6):
                assert can_talk_tcp(a.pods[0].netns, b.pods[0].netns, address)

            # The router between the nodes has split packets, or has told the sender to.
            assert "IpFrag" in nodes.switch.run("nstat", "-as")
