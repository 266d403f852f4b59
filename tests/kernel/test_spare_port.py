"""Packets of WireGuard that arrive at the spare port reach the socket of its device. Plain sockets
take its place here, so any kernel will do."""

from __future__ import annotations

import socket
from collections.abc import Iterator

import pytest

from tests.kernel import packets
from tests.kernel.namespaces import Netns, join, netns
from weave_router.core.rules import ruleset
from weave_router.core.rules.closed_ports import SPARE_PORT, WIREGUARD_PORTS
from weave_router.core.rules.wireguard import Encryption
from weave_router.testing.features import RULES

pytestmark = pytest.mark.kernel

# A type and three zero bytes.
HANDSHAKE = b"\1\0\0\0hello"
ADDRESSES = {
    socket.AF_INET: ("10.99.0.1", "10.99.0.2"),
    socket.AF_INET6: ("fd99::1", "fd99::2"),
}


@pytest.fixture(scope="module")
def hosts() -> Iterator[tuple[Netns, Netns]]:
    """Two hosts with the rules of nodes that encrypt."""
    encryption = Encryption(("weave-wg", "weave-wg1"), refuses_clear=True)
    rules = ruleset.text(ruleset.RulesetOptions(encryption=encryption, features=RULES))
    with netns("near") as near, netns("far") as far:
        join(near, far, "eth0", "eth0")
        for host, (own, other) in ((near, (0, 1)), (far, (1, 0))):
            host.run("nft", f"table inet weave {{\n{rules}}}")
            for version, addresses in zip("46", ADDRESSES.values(), strict=True):
                length, peer = {"4": "/24", "6": "/64"}[version], addresses[other]
                host.run("ip", "addr", "add", addresses[own] + length, "dev", "eth0", "nodad")
                host.run("nft", f"add element inet weave peers{version} {{ {peer} }}")
        yield near, far


@pytest.mark.parametrize("family", ADDRESSES)
@pytest.mark.parametrize("port", WIREGUARD_PORTS)
def test_handshake_and_answer_pass_by_the_spare_port(
    hosts: tuple[Netns, Netns], family: socket.AddressFamily, port: int
) -> None:
    near, far = hosts
    with (
        packets.udp_socket(near, port, family) as device,
        packets.udp_socket(far, port, family) as peer,
    ):
        device.sendto(HANDSHAKE, (ADDRESSES[family][1], SPARE_PORT))
        received, source = peer.recvfrom(100)
        peer.sendto(HANDSHAKE, source)

        assert (received, source[1]) == (HANDSHAKE, SPARE_PORT)
        assert device.recvfrom(100)[0] == HANDSHAKE


@pytest.mark.parametrize("family", ADDRESSES)
def test_packets_of_a_reopened_peer_seem_to_come_from_the_usual_port(
    hosts: tuple[Netns, Netns], family: socket.AddressFamily
) -> None:
    near, far = hosts
    port, name = WIREGUARD_PORTS[0], "reopened4" if family is socket.AF_INET else "reopened6"
    far.run("nft", f"add element inet weave {name} {{ {ADDRESSES[family][0]} }}")
    with (
        packets.udp_socket(near, port, family) as device,
        packets.udp_socket(far, port, family) as peer,
    ):
        device.sendto(HANDSHAKE, (ADDRESSES[family][1], SPARE_PORT))
        _, source = peer.recvfrom(100)
    far.run("nft", f"flush set inet weave {name}")

    assert source[1] == port


def test_other_packets_at_the_spare_port_reach_no_socket(hosts: tuple[Netns, Netns]) -> None:
    near, far = hosts
    with (
        packets.udp_socket(near, WIREGUARD_PORTS[0]) as device,
        packets.udp_socket(far, WIREGUARD_PORTS[0]) as peer,
        packets.udp_socket(far, SPARE_PORT) as router,
    ):
        device.sendto(b"something else", (ADDRESSES[socket.AF_INET][1], SPARE_PORT))

        assert packets.received(peer) is None
        assert packets.received(router) is None
