"""A pod runs in a block that its router still takes for the block of another node.

ipam can give out an address before the router has the ring with its block.
"""

from contextlib import ExitStack
from dataclasses import replace

import pytest

from tests.kernel import packets
from tests.kernel.cluster import UNIVERSE4, UNIVERSE6, cluster
from tests.kernel.rig import ring
from weave_model.prefix import Prefix
from weave_router.core.settings import Settings

pytestmark = pytest.mark.kernel

PORT = 7001
LAN = Prefix.parse("10.99.0.200/32"), Prefix.parse("fd99::200/128")
# npc, too, judges a running connection by the direction of its conntrack entry.
CLOSE_PORT = (
    "table inet closing { chain forward { type filter hook forward priority 0; "
    f"meta l4proto udp ct original proto-dst {PORT} drop; }} ; }}"
)


@pytest.mark.parametrize("family", ["ip", "ip6"])
@pytest.mark.parametrize("source", ["pod", "unmasqueraded network"])
def test_a_flow_to_the_pod_ends_when_its_port_is_closed(source, family):
    with cluster(4, pods=1) as whole, ExitStack() as stack:
        a, b, c, d = whole.nodes
        whole.outsider.run("ip", "route", "add", str(UNIVERSE4), "via", "10.99.0.2")
        whole.outsider.run("ip", "route", "add", str(UNIVERSE6), "via", "fd99::2")
        current = b.inputs.rings
        former = {f: ring(r.universe, a.name, c.name, c.name, d.name) for f, r in current.items()}
        b.inputs = replace(b.inputs, rings=former)
        b.options(settings=Settings(non_masquerade_cidrs=LAN))
        address = getattr(b.pods[0], family)
        space, kind = (
            a.pods[0].netns if source == "pod" else whole.outsider,
            packets.family_of(address),
        )
        server = stack.enter_context(packets.udp_socket(b.pods[0].netns, PORT, kind))
        client = stack.enter_context(packets.udp_socket(space, 0, kind))
        client.sendto(b"first", (address, PORT))
        question = packets.received(server)
        assert question
        b.inputs = replace(b.inputs, rings=current)
        b.reconcile()
        server.sendto(*question)
        assert packets.received(client)

        b.foreign(CLOSE_PORT)
        client.sendto(b"second", (address, PORT))

        assert packets.received(server) is None
