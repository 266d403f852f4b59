"""The limits against hostile pods let ordinary loads pass. tests/lab has real programs."""

from __future__ import annotations

import pytest

from tests.kernel import packets, streams
from tests.kernel.forgeries import PORT, dnat
from weave_model.prefix import Prefix
from weave_router.core.settings import Settings

pytestmark = pytest.mark.kernel


@pytest.mark.parametrize("family", ["ip", "ip6"])
@pytest.mark.parametrize("target", ["service", "outside"])
def test_datagrams_that_complete_pass_at_100_mbit(whole, a, b, family, target):
    is_four, server = family == "ip", b.pods[0]
    place, address = whole.outsider, "10.99.0.200" if is_four else "fd99::200"
    if target == "service":
        place, address = server.netns, "10.96.0.10" if is_four else "fd00:96::10"
        to = f"{server.ip}:{PORT}" if is_four else f"[{server.ip6}]:{PORT}"
        a.foreign(
            dnat(to, "prerouting", f"{family} daddr {address} udp dport {PORT}", family=family)
        )
    sockets = packets.family_of(address)
    with (
        packets.udp_socket(a.pods[0].netns, family=sockets) as near,
        packets.udp_socket(place, PORT, sockets) as far,
    ):
        # The kernel keeps few packets while it looks for the next hop.
        near.sendto(b"first", (address, PORT))
        assert packets.received(far)

        assert streams.lost(near, (address, PORT), far, 0.7) == 0


def test_whole_packets_of_a_routed_network_do_not_count_as_fragments(whole, a, b):
    """Beyond the limit they would not be tracked, so that a policy would drop them."""
    whole.outsider.run("ip", "route", "replace", "10.32.0.0/12", "via", a.underlay)
    chain = "type filter hook forward priority 0; ct state untracked drop;"
    b.foreign(f"table inet judge {{ chain c {{ {chain} }}; }}")
    for node in (a, b):
        node.options(settings=Settings(non_masquerade_cidrs=(Prefix.parse("10.99.0.0/24"),)))
    pod = b.pods[0]
    try:
        with packets.udp_socket(whole.outsider) as near, packets.udp_socket(pod.netns, PORT) as far:
            near.sendto(b"first", (pod.ip, PORT))
            assert packets.received(far)

            assert streams.lost(near, (pod.ip, PORT), far, 0.7, size=100) == 0
    finally:
        for node in (a, b):
            node.options(settings=Settings())


def test_pod_reaches_100_hosts_of_the_network_of_its_node_at_once(whole, a):
    """A proxy does this when it checks its backends. More would crowd the table of other tests."""
    hosts = [f"fd99::1:{number}" for number in range(100)]
    for host in hosts:
        whole.outsider.run("ip", "addr", "add", f"{host}/64", "dev", "eth0", "nodad")
    family = packets.family_of(hosts[0])
    with (
        packets.udp_socket(a.pods[1].netns, family=family) as proxy,
        packets.udp_socket(whole.outsider, PORT, family) as backends,
    ):
        for host in hosts:
            proxy.sendto(b"are you there", (host, PORT))

        assert all(packets.received(backends) for _ in hosts)
