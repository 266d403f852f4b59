"""The programs of the fast path handle single packets (docs/adr/0022)."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import struct
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from tests.kernel.namespaces import netns
from tests.kernel.packets import frame, udp6_packet, udp_packet, vxlan
from weave_netlink.socket import NetlinkSocket
from weave_router.features.fast_path.kernel import foreign, presence, self_test
from weave_router.features.fast_path.kernel.layout import (
    FIRST,
    PEER,
    Config,
    Connection,
    FromPeer,
    flow,
    lease,
)
from weave_router.features.fast_path.kernel.library import EGRESS, Library, Loaded
from weave_router.features.fast_path.kernel.places import Tcx
from weave_router.features.fast_path.kernel.programs import Programs, remove_all
from weave_router.kernel.firewall.nftables import Nftables

pytestmark = pytest.mark.kernel

PROGRAMS = Path(__file__).parents[2] / "services/router/bpf/build/flow_cache.o"
# linux/pkt_cls.h: the packet takes the normal path, or goes to another device.
NORMAL, REDIRECTED = 0xFFFFFFFF, 7
# linux/bpf.h: the kernel compares the sum of the whole packet before and afterwards.
CHECKS_SUM = 4
LOOPBACK = 1
ACCEPTED = 0x00200000
NODE, SENDER = "192.0.2.1", "192.0.2.2"
PORTS = (40000, 53)
ENDS = {4: ("10.0.0.1", "10.0.0.2"), 6: ("2001:db8::1", "2001:db8::2")}
OTHERS = {4: "10.0.0.3", 6: "2001:db8::3"}
NO_MAC = bytes(6)
ETHERNET_BYTES = 14
CONFIG = Config(is_on=True, address=socket.inet_aton(NODE))


@dataclass(frozen=True, slots=True)
class Rig:
    """The programs, switched on. No device uses them."""

    library: Library
    loaded: Loaded
    # Whether the kernel can take IPv6 packets out of a tunnel.
    unwraps_ipv6: bool

    def run(self, name: str, data: bytes, *, context: bytes = b"", flags: int = 0) -> int:
        program = self.loaded.program(name)
        return self.library.run(program, data, context=context, flags=flags)[0]

    def know(self, version: int, device: int, translation: bytes = b"") -> None:
        """Stores a connection between `ENDS`."""
        connection = between_ends(version, device)
        self.loaded.map("weave_flows")[connection.to_bytes()] = entry(connection, translation)


@pytest.fixture
def rig() -> Iterator[Rig]:
    before = os.sched_getaffinity(0)
    # Each processor has its own notes.
    os.sched_setaffinity(0, {min(before)})
    library = Library()
    loaded = library.load(PROGRAMS)
    unwraps_ipv6 = self_test.run(library, loaded)
    loaded.map("weave_config")[FIRST] = CONFIG.to_bytes()
    loaded.map("weave_peers")[socket.inet_aton(SENDER)] = PEER.pack(1450, LOOPBACK)
    yield Rig(library, loaded, unwraps_ipv6)
    loaded.close()
    os.sched_setaffinity(0, before)


def between_ends(version: int, device: int) -> Connection:
    source, destination = map(packed, ENDS[version])
    return Connection(source, destination, PORTS, socket.IPPROTO_UDP, device, packed(SENDER))


def entry(connection: Connection, translation: bytes = b"") -> bytes:
    expires_ns = time.monotonic_ns() + 60_000_000_000
    return flow(CONFIG, connection, LOOPBACK, bytes(64), expires_ns, translation)


def packed(address: str) -> bytes:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    return socket.inet_pton(family, address)


def datagram(version: int, target: str = "") -> bytes:
    """A frame for the device that gets it."""
    source, destination = ENDS[version]
    make = udp6_packet if version == 6 else udp_packet
    return frame(NO_MAC, NO_MAC, make(source, target or destination, PORTS[1], b"question"))


def tunnelled(inner: bytes, sender: str = SENDER) -> bytes:
    """A frame from another node."""
    return frame(NO_MAC, NO_MAC, udp_packet(sender, NODE, 6784, vxlan(inner)))


@pytest.mark.parametrize("version", [4, 6])
@pytest.mark.parametrize("is_translated", [False, True])
def test_the_sum_that_a_device_gives_stays_right(
    rig: Rig, version: int, *, is_translated: bool
) -> None:
    """Otherwise the kernel reports a fault of the device, and sums up each packet itself."""
    if version == 6 and not rig.unwraps_ipv6:
        pytest.skip("this kernel cannot take IPv6 packets out of a tunnel")
    new_source = struct.pack("=H", 2) + struct.pack(">H", PORTS[0]) + packed(OTHERS[version])
    rig.know(version, 0, new_source if is_translated else b"")
    outer = tunnelled(datagram(version))

    try:
        assert rig.run("weave_from_wire", outer, flags=CHECKS_SUM) == REDIRECTED
    except OSError as error:
        if error.errno == errno.EINVAL:
            pytest.skip("this kernel cannot check the sum")
        raise


def test_ipv6_takes_the_normal_path_if_the_kernel_cannot_unwrap_it(rig: Rig) -> None:
    rig.know(6, 0)
    rig.loaded.map("weave_config")[FIRST] = replace(CONFIG, unwraps_ipv6=False).to_bytes()

    assert rig.run("weave_from_wire", tunnelled(datagram(6))) == NORMAL


def test_a_packet_for_another_host_takes_the_normal_path(rig: Rig) -> None:
    rig.know(4, LOOPBACK)
    own = datagram(4)

    assert rig.run("weave_from_pod", own) == REDIRECTED
    assert rig.run("weave_from_pod", b"\x02" + own[1:]) == NORMAL


@pytest.mark.parametrize(
    ("name", "device", "wrapped"),
    [("weave_from_pod", LOOPBACK, False), ("weave_from_wire", 0, True)],
)
def test_an_entry_that_another_connection_takes_over_is_not_used(
    rig: Rig, name: str, device: int, *, wrapped: bool
) -> None:
    """The kernel reuses the memory of a replaced entry while other processors still read it."""
    flows, connection = rig.loaded.map("weave_flows"), between_ends(4, device)
    other, own = entry(replace(connection, ports=(40001, 53))), entry(connection)
    packet = tunnelled(datagram(4)) if wrapped else datagram(4)

    # The copy may end or begin with parts of the other one.
    for part in (0, 8, 64, 128, len(own) - 4):
        flows[connection.to_bytes()] = own[:part] + other[part:]
        assert rig.run(name, packet) == NORMAL
    flows[connection.to_bytes()] = own
    assert rig.run(name, packet) == REDIRECTED


def test_an_outer_lease_that_another_peer_takes_over_is_not_used(rig):
    flows, key = rig.loaded.map("weave_flows"), FromPeer(packed(SENDER))
    expires_ns, packet = time.monotonic_ns() + 60 * 10**9, tunnelled(datagram(4))

    for owner, is_used in ((FromPeer(packed(NODE)), False), (key, True)):
        flows[key.to_bytes()] = lease(CONFIG, owner, LOOPBACK, expires_ns)
        verdicts = set()
        for _ in range(20):
            rig.run("weave_from_peer", datagram(4))
            verdicts.add(rig.run("weave_from_wire", packet))
        assert (REDIRECTED in verdicts) == is_used


def test_the_address_of_a_peer_counts_only_at_the_device_that_leads_to_it(rig: Rig) -> None:
    """Otherwise a host in another network of the node could use it."""
    rig.know(4, 0)
    outer = tunnelled(datagram(4))

    assert rig.run("weave_from_wire", outer) == REDIRECTED
    rig.loaded.map("weave_peers")[socket.inet_aton(SENDER)] = PEER.pack(1450, LOOPBACK + 1)
    assert rig.run("weave_from_wire", outer) == NORMAL


def test_a_connection_from_a_tunnel_counts_only_for_its_peer(rig: Rig) -> None:
    """The firewall of the host may block the other peer."""
    rig.know(4, 0)
    peers, inner = rig.loaded.map("weave_peers"), datagram(4)

    assert rig.run("weave_from_wire", tunnelled(inner)) == REDIRECTED
    for number in range(16_000):
        other = f"198.18.{number >> 8}.{number & 255}"
        peers[packed(other)] = PEER.pack(1450, LOOPBACK)
        assert rig.run("weave_from_wire", tunnelled(inner, other)) == NORMAL, other


def test_an_ipv6_packet_does_not_fit_an_ipv4_connection(rig: Rig) -> None:
    rig.know(4, LOOPBACK)
    ends = (socket.inet_ntop(socket.AF_INET6, packed(each) + bytes(12)) for each in ENDS[4])
    packet = udp6_packet(next(ends), next(ends), PORTS[1], b"question")

    assert rig.run("weave_from_pod", frame(NO_MAC, NO_MAC, packet)) == NORMAL


@pytest.mark.parametrize("wrapped", [False, True])
@pytest.mark.parametrize(
    ("place", "value", "expected"),
    [(1, 0xB8, NORMAL), (8, 255, NORMAL), (1, 2, REDIRECTED)],
    ids=["DSCP", "TTL", "ECN"],
)
def test_another_class_or_ttl_takes_the_normal_path(
    rig: Rig, place: int, value: int, expected: int, *, wrapped: bool
) -> None:
    """A rule may change these values, and has not seen them. ECN varies within a connection."""
    rig.know(4, 0 if wrapped else LOOPBACK)
    changed = bytearray(datagram(4))
    changed[ETHERNET_BYTES + place] = value
    packet = tunnelled(bytes(changed)) if wrapped else bytes(changed)

    assert rig.run("weave_from_wire" if wrapped else "weave_from_pod", packet) == expected


def test_a_mark_of_congestion_outside_takes_the_normal_path(rig: Rig) -> None:
    """The tunnel device copies it to the inner packet (RFC 6040)."""
    rig.know(4, 0)

    assert rig.run("weave_from_wire", with_outer_word(0, 0x4502)) == REDIRECTED
    assert rig.run("weave_from_wire", with_outer_word(0, 0x4503)) == NORMAL


@pytest.mark.parametrize("place", [2, 10, 24], ids=["IP length", "checksum", "UDP length"])
def test_a_wrong_outer_header_takes_the_normal_path(rig: Rig, place: int) -> None:
    rig.know(4, 0)

    assert rig.run("weave_from_wire", with_outer_word(place, 28)) == NORMAL


def with_outer_word(place: int, value: int) -> bytes:
    """A frame from another node, with this value at a place behind its Ethernet header."""
    outer = bytearray(tunnelled(datagram(4)))
    header = memoryview(outer)[ETHERNET_BYTES:]
    struct.pack_into(">H", header, place, value)
    if place != 10:
        struct.pack_into(">H", header, 10, 0)
        struct.pack_into(">H", header, 10, -int.from_bytes(header[:20], "big") % 0xFFFF)
    return bytes(outer)


def test_a_late_packet_is_not_taken_for_the_last_one(rig: Rig) -> None:
    """A rule with a queue holds packets back. Without this check, the connection of the last packet
    would lead to the pod that gets the late one."""
    accepted = struct.pack("=8xI24xI", ACCEPTED, LOOPBACK)

    assert rig.run("weave_from_pod", datagram(4, OTHERS[4])) == NORMAL
    assert rig.run("weave_to_pod", datagram(4), context=accepted) == NORMAL

    assert rig.loaded.map("weave_flows").keys(40) == []


def test_programs_are_found_without_libbpf(rig: Rig) -> None:
    if not Tcx(rig.library).is_possible():
        pytest.skip("this kernel has no tcx")
    with netns("node") as node, contextlib.closing(node.call(NetlinkSocket)) as rtnetlink:
        assert not node.call(presence.has_programs)
        node.call(lambda: rig.library.attach(rig.loaded.program("weave_to_pod"), LOOPBACK, EGRESS))

        assert node.call(presence.has_programs)
        assert node.call(lambda: remove_all(rtnetlink)) == 1
        assert not node.call(presence.has_programs)


def test_a_change_of_the_kernel_after_the_end_does_nothing() -> None:
    """Pods are detached in other threads."""
    with netns("node") as node, contextlib.closing(node.call(NetlinkSocket)) as rtnetlink:
        with contextlib.closing(node.call(Nftables)) as nft:
            programs = node.call(lambda: Programs(PROGRAMS, rtnetlink, nft))
        programs.close()

        programs.invalidate()


@pytest.mark.parametrize("family", ["netdev", "inet"])
def test_a_device_with_a_chain_is_left_alone(family: str) -> None:
    with netns("node") as node:
        assert not node.call(foreign.filtered)
        chain = "type filter hook ingress device lo priority 0;"
        node.run("nft", f"table {family} limits {{ chain c {{ {chain} }}; }}")

        found = node.call(foreign.filtered)

    assert found
    assert foreign.at_pod("lo", {"noqueue"}, found)
    assert foreign.at_uplink("lo", set(), found)
