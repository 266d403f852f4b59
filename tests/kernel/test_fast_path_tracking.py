"""What the fast path needs of conntrack, and what it leaves as it is. kube-proxy drops invalid
packets, and a connection through a Service breaks with its entry."""

from __future__ import annotations

import socket
import struct
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace

import pytest

from tests.kernel.cluster import Node
from tests.kernel.fast_path import (
    acknowledge_two_at_once,
    begin_slowly,
    prepare_node,
    with_programs,
)
from tests.kernel.test_fast_path_tunnel import PORT, connected, counters
from tests.kernel.test_flow_cache import PROGRAMS
from tests.lab.spaces import exchange
from tests.waiting import wait_until
from weave_netlink import conntrack
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_router.core.planner.switches import TRACKING
from weave_router.features.fast_path.kernel.layout import LEASE_NS
from weave_router.features.fast_path.kernel.programs import remove_all
from weave_router.testing.features import SHARES

pytestmark = [pytest.mark.kernel]

MIB = 1 << 20
DAY_S = 24 * 3600
LIBERAL, IGNORES_RESETS = TRACKING
RULES = """table inet proxy { counter invalid { }
    chain c { type filter hook forward priority -1; ct state invalid counter name invalid; }; }"""
FAMILIES = pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_INET6], ids=["v4", "v6"])


@pytest.fixture
def plain() -> Iterator[Node]:
    with with_programs(1, PROGRAMS, pods=2) as nodes:
        (made,) = nodes.nodes
        made.netns.run("nft", RULES)
        yield made


@pytest.fixture
def node(plain: Node) -> Node:
    turn_on(plain)
    return plain


def turn_on(node):
    prepare_node(node)
    counters(node)


def make_fast(node, near, far):
    before = counters(node).local

    def is_fast():
        for _ in range(20):
            near.sendall(b"?")
            far.recv(1)
        return counters(node).local > before + 20

    near.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    wait_until(is_fast)


def send(near, far, mebibytes):
    def discard():
        left, room = mebibytes * MIB, bytearray(MIB)
        while left:
            left -= far.recv_into(room, MIB, socket.MSG_TRUNC) or pytest.fail("it has ended")

    block = bytes(MIB)
    with ThreadPoolExecutor(1) as reader:
        reading = reader.submit(discard)
        for _ in range(mebibytes):
            near.sendall(block)
        reading.result()


def reset(near, far):
    near.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    near.close()
    with pytest.raises(ConnectionResetError):
        far.recv(1)


def invalid_packets(node):
    listed = node.netns.run("nft", "reset", "counter", "inet", "proxy", "invalid")
    return int(listed.split("packets ")[1].split()[0])


def prolong(node):
    return node.netns.call(lambda: node.kernel.tracking.prolong(node.inputs.options.universes))


def seconds_left(node):
    listed = node.netns.run("cat", "/proc/net/nf_conntrack").splitlines()
    (line,) = (each for each in listed if f"dport={PORT} " in each)
    return int(line.split()[4])


def leave_unacknowledged(node, near, far):
    def is_short():
        time.sleep(1.5 * LEASE_NS / 1e9)
        acknowledge_two_at_once(near, far)
        return seconds_left(node) <= 300

    make_fast(node, near, far)
    wait_until(is_short)


@FAMILIES
def test_no_packet_is_invalid_although_the_host_stays_strict(node, family):
    near, far = connected(*node.pods, family)
    with near, far:
        make_fast(node, near, far)
        send(near, far, 256)

    assert invalid_packets(node) == 0
    assert node.netns.run("sysctl", "-n", LIBERAL).strip() == "0"


@pytest.mark.parametrize("setting", ["1", "0"])
def test_a_late_reset_is_valid_only_with_the_setting(node, setting):
    """After 2 GiB, the number of a reset seems older than the last one that tracking has seen."""
    near, far = connected(*node.pods, socket.AF_INET)
    with near, far:
        make_fast(node, near, far)
        # The router ends. After a pause, conntrack sees data and its acknowledgement.
        node.datapath._release()
        far.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        time.sleep(1.5 * LEASE_NS / 1e9)
        near.sendall(b"?")
        far.recv(1)
        far.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        node.netns.set_sysctl(IGNORES_RESETS, setting)
        send(near, far, 3072)
        reset(near, far)

    assert (invalid_packets(node) == 0) == (setting == "1")


def test_short_connections_get_no_entry(node):
    for _ in range(50):
        near, far = connected(*node.pods, socket.AF_INET)
        with near, far:
            near.sendall(b"?")
            far.sendall(far.recv(1))
            near.recv(1)

    assert counters(node).learned == 0


def test_a_new_connection_with_the_same_ports_is_relaxed_again(node):
    node.pods[0].netns.set_sysctl("net/ipv4/ip_local_port_range", "40000 40000")

    for _ in range(3):
        near, far = connected(*node.pods, socket.AF_INET)
        with near, far:
            send(near, far, 32)
            make_fast(node, near, far)
            reset(near, far)

    assert invalid_packets(node) == 0


def test_a_relaxed_entry_still_tells_which_end_has_opened_it(node):
    """Otherwise a client without window scaling could escape a new policy."""
    node.pods[0].netns.set_sysctl("net/ipv4/tcp_window_scaling", "0")
    node.pods[0].netns.set_sysctl("net/ipv4/ip_local_port_range", "2000 2000")
    reader = conntrack.GroupReader(lambda ends: ends.port == PORT)
    near, far = connected(*node.pods, socket.AF_INET)

    with near, far:
        make_fast(node, near, far)
        kernel = node.netns.call(lambda: NetlinkSocket(NETLINK_NETFILTER))
        for datagram in kernel.datagrams(conntrack.dump(), bool):
            reader.read(datagram, bool)
        kernel.close()

    assert [group.reverse for group in reader.take()] == [None]


@FAMILIES
@pytest.mark.parametrize("event", ["turned on", "flush"])
def test_an_idle_connection_keeps_its_entry(plain, family, event):
    if event == "flush":
        turn_on(plain)
    near, far = connected(*plain.pods, family)
    with near, far:
        if event == "flush":
            plain.foreign("flush ruleset")
        turn_on(plain)
        leave_unacknowledged(plain, near, far)

        prolong(plain)

        assert seconds_left(plain) > DAY_S


def test_a_connection_keeps_its_entry_after_the_end_of_the_fast_path(plain):
    near, far = connected(*plain.pods, socket.AF_INET)
    with near, far:
        turn_on(plain)
        leave_unacknowledged(plain, near, far)
        send(near, far, 64)

        plain.netns.call(plain.datapath.remove)
        plain.kernel.tracking.forget_sequences(plain.inputs.options.universes)
        plain.inputs = replace(plain.inputs, shares=SHARES)
        plain.reconcile()
        send(near, far, 1)

        wait_until(lambda: seconds_left(plain) > DAY_S)
        assert invalid_packets(plain) == 0


def test_a_reset_closes_the_entry(node):
    """conntrack would compare its number with an acknowledgement from before the fast path."""
    near, far = connected(*node.pods, socket.AF_INET)
    with near, far:
        wait_until(lambda: exchange(near, far) or counters(node).local > 200)
        node.kernel.tracking.forget_sequences(node.inputs.options.universes)
        exchange(near, far)
        reset(near, far)

    assert prolong(node) == 0
    assert seconds_left(node) <= 10


@FAMILIES
@pytest.mark.parametrize("sender", ["client", "server"])
def test_a_reset_closes_the_entries_of_a_connection_that_began_slowly(family, sender):
    """conntrack follows it beyond its admission, and so knows an acknowledgement that gets old."""
    with with_programs(2, PROGRAMS, pods=1) as made:
        for each in made.nodes:
            turn_on(each)
        near, far = connected(*(each.pods[0] for each in made.nodes), family)
        with near, far:
            begin_slowly([(near, far)])
            assert all(counters(each).sent for each in made.nodes)
            reset(*((near, far) if sender == "client" else (far, near)))

        wait_until(lambda: all(seconds_left(each) <= 10 for each in made.nodes), 5)


@FAMILIES
def test_an_idle_connection_keeps_its_entry_after_a_planned_stop(plain, family):
    near, far = connected(*plain.pods, family)
    with near, far:
        turn_on(plain)
        leave_unacknowledged(plain, near, far)

        assert plain.datapath.switch_off()
        plain.kernel.tracking.forget_sequences(plain.inputs.options.universes)
        prolong(plain)
        plain.datapath._release()

        for _ in range(3):
            assert seconds_left(plain) > DAY_S
            time.sleep(1.5 * LEASE_NS / 1e9)
            acknowledge_two_at_once(near, far)
        assert seconds_left(plain) > DAY_S


@FAMILIES
@pytest.mark.parametrize("next_router", ["with the fast path", "without it"])
def test_the_next_router_closes_the_entry_of_a_reset_after_a_crash(node, family, next_router):
    near, far = connected(*node.pods, family)
    with near, far:
        begin_slowly([(near, far)])
        node.datapath._release()
        reset(near, far)

    if next_router == "without it":
        node.netns.call(node.datapath.remove)
    else:
        counters(node)

    wait_until(lambda: seconds_left(node) <= 10, 5)


def test_a_short_full_timeout_is_never_prolonged(plain):
    plain.netns.set_sysctl("net/netfilter/nf_conntrack_tcp_timeout_established", "200")
    near, far = connected(*plain.pods, socket.AF_INET)
    with near, far:
        turn_on(plain)
        make_fast(plain, near, far)

        assert prolong(plain) == 0


def test_an_entry_ends_with_its_full_timeout(plain):
    """Otherwise that of a lost peer would stay for ever."""
    timeout = "net/netfilter/nf_conntrack_tcp_timeout_"
    for name in ("established", "unacknowledged"):
        plain.netns.set_sysctl(timeout + name, "400")
    near, far = connected(*plain.pods, socket.AF_INET)
    with near, far:
        turn_on(plain)
        make_fast(plain, near, far)
        far.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        plain.netns.set_sysctl(f"{timeout}unacknowledged", "300")
        prolong(plain)

        # As if 100 seconds had passed.
        plain.netns.set_sysctl(f"{timeout}unacknowledged", "400")

        assert prolong(plain) == 0


def test_ports_that_were_used_again_without_the_programs_are_relaxed_again(node):
    node.pods[0].netns.set_sysctl("net/ipv4/ip_local_port_range", "40000 40000")
    near, far = connected(*node.pods, socket.AF_INET)
    with near, far, closing(node.netns.call(NetlinkSocket)) as rtnetlink:
        wait_until(lambda: exchange(near, far) or counters(node).local > 200)
        node.netns.call(lambda: remove_all(rtnetlink))
        reset(near, far)
    node.netns.run("conntrack", "-F")
    node.kernel.changed()

    near, far = connected(*node.pods, socket.AF_INET)
    with near, far:
        make_fast(node, near, far)
        send(near, far, 64)

    assert invalid_packets(node) == 0
