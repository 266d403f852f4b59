"""The tests of encryption count the unencrypted packets between nodes. Fragments have no ports."""

from __future__ import annotations

import socket
from collections.abc import Iterator

import pytest

from tests.debian_kernel.underlay import count, counted
from tests.kernel import packets
from tests.kernel.namespaces import Netns, join, netns

pytestmark = pytest.mark.kernel

ADDRESSES = {
    socket.AF_INET: ("10.99.0.1/24", "10.99.0.2/24"),
    socket.AF_INET6: ("fd99::1/64", "fd99::2/64"),
}
FRAGMENTED = bytes(3000)


@pytest.fixture(scope="module")
def hosts() -> Iterator[tuple[Netns, Netns, Netns]]:
    """A switch, and two hosts on it."""
    with netns("switch") as switch, netns("near") as near, netns("far") as far:
        switch.run("ip", "link", "add", "sw", "type", "bridge")
        switch.bring_up("sw")
        for index, host in enumerate((near, far)):
            join(host, switch, "eth0", f"p{index}")
            switch.run("ip", "link", "set", f"p{index}", "master", "sw")
            for addresses in ADDRESSES.values():
                host.run("ip", "addr", "add", addresses[index], "dev", "eth0", "nodad")
        yield switch, near, far


@pytest.mark.parametrize("family", ADDRESSES)
@pytest.mark.parametrize(("port", "expected"), [(6784, (1, 0)), (6785, (0, 1))])
def test_fragmented_datagram_counts_once(
    hosts: tuple[Netns, Netns, Netns],
    family: socket.AddressFamily,
    port: int,
    expected: tuple[int, int],
) -> None:
    switch, near, far = hosts
    address = ADDRESSES[family][1].partition("/")[0]
    with (
        counted(switch),
        packets.udp_socket(near, port, family) as sender,
        packets.udp_socket(far, port, family) as receiver,
    ):
        sender.sendto(FRAGMENTED, (address, port))

        assert receiver.recv(len(FRAGMENTED)) == FRAGMENTED
        assert (count(switch, "clear"), count(switch, "encrypted")) == expected


def test_answer_to_a_link_local_address_is_not_an_unencrypted_packet(
    hosts: tuple[Netns, Netns, Netns],
) -> None:
    """A node looks for its neighbours from such an address, and they answer from another one."""
    switch, near, far = hosts
    for host, address in ((near, "fe80::1/64"), (far, "fe80::2/64")):
        host.run("ip", "addr", "add", address, "dev", "eth0", "nodad")
    with counted(switch):
        assert near.ping("fd99::2", options=["-I", "fe80::1%eth0"])

        assert count(switch, "clear") == 0


@pytest.mark.parametrize(
    ("gateway", "pod"), [("10.99.0.254/24", "10.40.0.2"), ("fd99::fe/64", "fd00:32::2")]
)
def test_packet_for_a_pod_counts_when_it_takes_the_default_route(
    hosts: tuple[Netns, Netns, Netns], gateway: str, pod: str
) -> None:
    """The bridge is the gateway, so it does not forward this packet."""
    switch, near, _ = hosts
    switch.run("ip", "addr", "add", gateway, "dev", "sw", "nodad")
    near.run("ip", "route", "add", "default", "via", gateway.partition("/")[0])
    with counted(switch):
        near.ping(pod, count=1)

        assert count(switch, "clear") == 1
