"""Attacks of a pod with fragments, which the kernel must keep until it has them all."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator

import pytest

from tests.kernel import packets
from tests.kernel.cluster import Cluster, Node, Pod
from tests.kernel.forgeries import PORT, dnat
from tests.kernel.hostile_packets import FEW_FRAGMENTS, REASSEMBLY, Reassembly, packets_counted
from tests.waiting import wait_until
from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.settings import Settings
from weave_router.features.limits.core import fragments
from weave_router.features.limits.report import LimitReport
from weave_router.features.limits.watch import LimitWatch
from weave_router.node.node import Node as RouterNode

pytestmark = pytest.mark.kernel


MANY_FRAGMENTS = 200
STRICT = Settings(incomplete_fragment_limit=FEW_FRAGMENTS)


# Fragments of an earlier test may still wait for this time.
RECOVERY_S = 10


@pytest.fixture
def strict(whole: Cluster) -> Iterator[None]:
    """Nodes with a low limit of fragments per sender, which know no sender yet."""
    for node in whole.nodes[:2]:
        node.netns.run("nft", "; ".join(f"flush set inet weave {name}" for name in fragments.SETS))
        node.options(settings=STRICT)
    yield
    for node in whole.nodes[:2]:
        node.options(settings=Settings())


def send_first_fragments(pod: Pod, source: str, destination: str) -> None:
    """Starts many datagrams and completes none."""
    with packets.packet_socket(pod.netns, "eth0") as wire:
        for number in range(MANY_FRAGMENTS):
            begun = packets.first_fragment(source, destination, number)
            wire.send(packets.frame(pod.mac, naming.GATEWAY_MAC, begun))


@pytest.mark.usefixtures("strict")
@pytest.mark.parametrize("reassembly", REASSEMBLY, ids=str)
@pytest.mark.parametrize("target", ["other node", "node itself"])
def test_incomplete_fragments_do_not_block_large_packets(
    a: Node, b: Node, reassembly: Reassembly, target: str
) -> None:
    hostile, victim = a.pods
    far = reassembly.address(b.pods[0])
    own = a.underlay if reassembly.family is Family.IPV4 else "fd99::1"
    # Not the pod that the victim sends to, because that pod's own memory would be full.
    to = reassembly.address(b.pods[1]) if target == "other node" else own
    for node in (a, b):
        reassembly.shrink(node)

    def large_packets_pass() -> bool:
        return victim.ping(far, options=["-s", "3000"])

    def pass_in_a_flood() -> bool:
        send_first_fragments(hostile, reassembly.address(hostile), to)
        return large_packets_pass()

    wait_until(large_packets_pass, RECOVERY_S)
    assert pass_in_a_flood()

    for node in (a, b):
        node.forget_rule("few_fragments", "limit rate")
    assert not pass_in_a_flood()


@pytest.mark.usefixtures("strict")
@pytest.mark.parametrize("reassembly", REASSEMBLY, ids=str)
def test_sender_whose_datagrams_complete_is_limited_once_it_fills_the_memory(
    a: Node, reassembly: Reassembly
) -> None:
    outside = "10.99.0.200" if reassembly.family is Family.IPV4 else "fd99::200"
    pod, node = a.pods[0], RouterNode(STRICT)
    node.attachments.adopt(pod.record)
    watch = LimitWatch(node, a.kernel, LimitReport(node))

    def check(memory: int) -> None:
        reassembly.resize(a, memory)
        a.netns.call(lambda: asyncio.run(watch.check()))

    def dropped() -> int:
        before = packets_counted(a, "fragments")
        send_first_fragments(pod, reassembly.address(pod), outside)
        return packets_counted(a, "fragments") - before

    reassembly.resize(a, 64 << 20)
    # The other end learns from the first answer that the pod's MTU is smaller.
    pod.ping(outside, options=["-s", "3000"])
    assert pod.ping(outside, options=["-s", "3000"])
    with contextlib.closing(watch):
        check(64 << 20)
        assert dropped() == 0
        check(64 << 20)
        assert dropped() == 0
        check(1 << 19)
        assert dropped() > 0
        check(1 << 19)

    (problem,) = node.problems
    assert problem.text.startswith(str(pod.record.key))
    assert "WEAVE_INCOMPLETE_FRAGMENT_LIMIT" in problem.text


@pytest.mark.parametrize("family", ["ip", "ip6"])
@pytest.mark.parametrize("place", ["same node", "other node"])
def test_large_answers_of_a_service_are_translated_back(
    a: Node, b: Node, family: str, place: str
) -> None:
    client = a.pods[0]
    server = a.pods[1] if place == "same node" else b.pods[0]
    service = "10.96.0.10" if family == "ip" else "fd00:96::10"
    address = server.ip if family == "ip" else server.ip6
    to = f"{address}:{PORT}" if family == "ip" else f"[{address}]:{PORT}"
    a.foreign(dnat(to, "prerouting", f"{family} daddr {service} udp dport 53", family=family))

    def answered() -> bool:
        sockets = packets.family_of(address)
        with (
            packets.udp_socket(client.netns, family=sockets) as near,
            packets.udp_socket(server.netns, PORT, family=sockets) as far,
        ):
            near.connect((service, 53))
            near.send(bytes(3000))
            asked = packets.received(far)
            if asked is None:
                return False
            far.sendto(bytes(4000), asked[1])
            return packets.received(near) is not None

    wait_until(answered, RECOVERY_S)
