"""In mode `on`, plain VXLAN leaves only for trusted peers, whatever a forwarding entry names."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from multiprocessing.connection import wait

import pytest

from tests.kernel import packets
from tests.kernel.namespaces import Netns, join, netns
from weave_router.core.planner.tunnels import VNI
from weave_router.core.rules import ruleset
from weave_router.core.rules.closed_ports import SPARE_PORT, TUNNEL_PORT
from weave_router.core.rules.wireguard import Encryption
from weave_router.testing.features import RULES

pytestmark = pytest.mark.kernel

# The address of each host, and the length of their prefix.
ADDRESSES = {
    socket.AF_INET: ("10.99.0.1", "10.99.0.2", "/24"),
    socket.AF_INET6: ("fd99::1", "fd99::2", "/64"),
}
_WAIT_S = 0.3


@pytest.fixture
def hosts() -> Iterator[tuple[Netns, Netns]]:
    """A node that is `on`, and a host that is in none of its sets."""
    encryption = Encryption(("weave-wg",), refuses_clear=True, trusts=True)
    rules = ruleset.text(ruleset.RulesetOptions(encryption=encryption, features=RULES))
    with netns("near") as near, netns("far") as far:
        join(near, far, "eth0", "eth0")
        near.run("nft", f"table inet weave {{\n{rules}}}")
        for own, other, length in ADDRESSES.values():
            near.run("ip", "addr", "add", own + length, "dev", "eth0", "nodad")
            far.run("ip", "addr", "add", other + length, "dev", "eth0", "nodad")
        yield near, far


def _tunnel_reaches(near: Netns, far: Netns, family: socket.AddressFamily, port: int) -> bool:
    tunnel = f"type vxlan id {VNI} remote {ADDRESSES[family][1]} dstport {port}"
    with packets.udp_socket(far, port, family) as listener, packets.udp_socket(near, 0) as sender:
        near.run("ip", "link", "add", "old0", "up", *tunnel.split())
        near.run("ip", "addr", "add", "172.30.0.1/24", "dev", "old0")
        sender.sendto(b"clear", ("172.30.0.2", 9))
        arrived = wait([listener], _WAIT_S)
        near.run("ip", "link", "del", "old0")
    return bool(arrived)


@pytest.mark.parametrize("family", ADDRESSES)
@pytest.mark.parametrize("port", [TUNNEL_PORT, SPARE_PORT])
def test_tunnel_sends_nothing_to_the_former_address_of_a_peer(
    hosts: tuple[Netns, Netns], family: socket.AddressFamily, port: int
) -> None:
    near, far = hosts
    assert not _tunnel_reaches(near, far, family, port)

    near.run("nft", "flush chain inet weave guard_out")
    assert _tunnel_reaches(near, far, family, port)


def test_tunnel_reaches_a_trusted_peer(hosts: tuple[Netns, Netns]) -> None:
    near, far = hosts
    near.run("nft", f"add element inet weave trusted4 {{ {ADDRESSES[socket.AF_INET][1]} }}")

    assert _tunnel_reaches(near, far, socket.AF_INET, TUNNEL_PORT)


@pytest.mark.parametrize("port", [TUNNEL_PORT, SPARE_PORT])
def test_other_datagrams_may_use_the_ports(hosts: tuple[Netns, Netns], port: int) -> None:
    """A NAT gateway may give such a port to a peer's WireGuard, or to any client."""
    near, far = hosts
    with packets.udp_socket(near, 0) as sender, packets.udp_socket(far, port) as listener:
        sender.sendto(b"\4\0\0\0encrypted", (ADDRESSES[socket.AF_INET][1], port))

        assert listener.recvfrom(100)[0] == b"\4\0\0\0encrypted"
