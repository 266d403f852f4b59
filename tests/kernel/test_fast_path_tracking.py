"""The fast path needs both settings of connection tracking, because kube-proxy drops invalid
packets. Each test has a control without its setting."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.kernel.cluster import Node, cluster
from tests.kernel.test_fast_path_tunnel import connected, counters
from tests.kernel.test_flow_cache import PROGRAMS
from weave_router.core.planner.switches import TRACKING
from weave_router.kernel.linux import LinuxKernel

pytestmark = [pytest.mark.kernel, pytest.mark.timeout(600)]

MIB = 1 << 20
LIBERAL, IGNORES_RESETS = TRACKING
RULES = """table inet proxy { counter invalid { }
    chain c { type filter hook forward priority -1; ct state invalid counter name invalid; }; }"""


@pytest.fixture
def node() -> Iterator[Node]:
    with cluster(1, pods=2, kernel=lambda _: LinuxKernel(programs=PROGRAMS)) as nodes:
        (made,) = nodes.nodes
        made.options(fast_path=True, uplinks=("eth0",))
        made.netns.run("nft", RULES)
        counters(made)
        yield made


def invalid_packets(node: Node, mebibytes: int) -> int:
    """Sends so much over a new connection, and ends it with a reset."""
    near, far = connected(node.pods[0], node.pods[1], socket.AF_INET)
    block = bytes(MIB)

    def discard() -> None:
        left, room = mebibytes * MIB, bytearray(MIB)
        while left:
            left -= far.recv_into(room, MIB, socket.MSG_TRUNC) or pytest.fail("it has ended")

    with near, far, ThreadPoolExecutor(1) as reader:
        reading = reader.submit(discard)
        for _ in range(mebibytes):
            near.sendall(block)
        reading.result()
        near.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        near.close()
        with pytest.raises(ConnectionResetError):
            far.recv(1)
    listed = node.netns.run("nft", "reset", "counter", "inet", "proxy", "invalid")
    return int(listed.split("packets ")[1].split()[0])


@pytest.mark.parametrize(("setting", "mebibytes"), [(LIBERAL, 256), (IGNORES_RESETS, 3072)])
def test_no_packet_is_invalid_only_with_the_setting(
    node: Node, setting: str, mebibytes: int
) -> None:
    """After 2 GiB, the number of a reset seems older than the last one that tracking has seen."""
    assert invalid_packets(node, mebibytes) == 0
    assert counters(node).local > 0

    node.netns.run("sysctl", "-w", f"{setting}=0")

    assert invalid_packets(node, mebibytes) > 0
