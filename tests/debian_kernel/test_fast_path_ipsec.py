"""The host's IPsec between nodes keeps packets from the outer leases of the fast path."""

import pytest

from tests.kernel import packets
from tests.kernel.test_fast_path_outer import PORT, ROUNDS, flow, inject, nodes

__all__ = ["flow", "nodes"]

pytestmark = pytest.mark.kernel_wireguard


def test_a_packet_that_came_inside_ipsec_gives_no_lease(flow):
    """With a lease, any host could send plaintext from the address of that peer."""
    flow.begin()
    ends = f"src {flow.a.underlay} dst {flow.b.underlay}"
    state = f"ip xfrm state add {ends} proto esp spi 300 mode tunnel aead rfc4106(gcm(aes))"
    for node, direction in ((flow.a, "out"), (flow.b, "in")):
        node.netns.run(*state.split(), "0x" + "17" * 20, "128")
        policy = f"ip xfrm policy add {ends} dir {direction} tmpl {ends} proto esp mode tunnel"
        node.netns.run(*policy.split())
        node.datapath.invalidate()
    packet = packets.udp_packet(flow.a.pods[0].ip, flow.b.pods[0].ip, PORT, b"x")

    assert flow.leased() == (0, 0)
    inject(flow, packet)
    assert flow.rest() == [b"x"] * ROUNDS
    flow.a.netns.run("ip", "xfrm", "policy", "flush")
    inject(flow, packet)
    assert flow.rest() == []
