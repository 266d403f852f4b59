"""Packets between nodes use the fast path, by tcx and by clsact (docs/adr/0022)."""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator

import pytest

from tests.kernel.cluster import Cluster, Node, Pod
from tests.kernel.fast_path import prepare_node, with_programs
from tests.kernel.test_flow_cache import PROGRAMS
from tests.lab.spaces import exchange
from tests.waiting import wait_until
from weave_router.features.fast_path.core import flow_cache
from weave_router.features.fast_path.core.flow_cache import Counters, FlowCache
from weave_router.features.fast_path.kernel import self_test
from weave_router.features.fast_path.kernel.layout import LEASE_NS
from weave_router.features.fast_path.kernel.library import Library
from weave_router.features.fast_path.kernel.places import Tcx

pytestmark = pytest.mark.kernel

PORT = 7000
# A packet takes the normal path every 100 ms, and the others do not.
ENOUGH = 20
SILENCE_S = 30


@pytest.fixture(params=["tcx", "clsact"])
def nodes(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """Two nodes with one pod each and a fast path."""
    if request.param == "clsact":
        monkeypatch.setattr(Tcx, "is_possible", lambda _: False)
    elif not Tcx(Library()).is_possible():
        pytest.skip("this kernel has no tcx")
    with with_programs(2, PROGRAMS, pods=1) as made:
        for node in made.nodes:
            prepare_node(node)
            # The programs find out which device leads to a peer.
            counters(node)
        yield made


def counters(node: Node) -> Counters:
    """What the programs of a node have done. Attaches them if they are missing."""
    wanted = flow_cache.wanted(node.inputs, [pod.record.link for pod in node.pods])
    assert isinstance(wanted, FlowCache)
    found = node.netns.call(lambda: node.datapath.arrange(wanted))
    assert (found.reason, found.left_alone) == ("", {})
    return found.counters


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_INET6], ids=["IPv4", "IPv6"])
def test_data_between_nodes_arrives_unchanged_on_the_fast_path(
    nodes: Cluster, family: socket.AddressFamily
) -> None:
    a, b = nodes.nodes
    near, far = connected(a.pods[0], b.pods[0], family)
    is_received = family == socket.AF_INET or unwraps_ipv6()
    with near, far:

        def are_fast() -> bool:
            exchange(near, far)
            found = [counters(node) for node in nodes.nodes]
            # A slow machine forgets connections in between, and at each node at another time.
            return all(
                each.sent > ENOUGH and (each.received > ENOUGH or not is_received) for each in found
            )

        wait_until(are_fast)

    assert [counters(node).received > 0 for node in nodes.nodes] == [is_received] * 2


def test_a_ticket_counts_only_for_the_data_that_got_it(nodes):
    """Tickets repeat, so a packet that a queue holds for long can name the record of another one.
    Changed data stands for that."""
    a, b = nodes.nodes
    near, far = (
        node.pods[0].netns.call(lambda: socket.socket(type=socket.SOCK_DGRAM)) for node in (a, b)
    )

    def arrives_fast():
        before = counters(b).received
        for _ in range(ENOUGH):
            near.send(bytes(8))
            far.send(far.recv(8))
            near.recv(8)
        return counters(b).received > before

    with near, far:
        for end, other in ((near, b), (far, a)):
            end.settimeout(SILENCE_S)
            end.bind(("", PORT))
            end.connect((other.pods[0].ip, PORT))
        wait_until(arrives_fast)
        chain = "type filter hook forward priority -1; meta l4proto udp @th,64,16 set 1"
        b.netns.run("nft", f"table inet other {{ chain c {{ {chain}; }}; }}")
        time.sleep(2 * LEASE_NS / 1e9)

        assert not arrives_fast()


def unwraps_ipv6() -> bool:
    """Whether the kernel can take IPv6 packets out of a tunnel."""
    library = Library()
    loaded = library.load(PROGRAMS)
    try:
        return self_test.run(library, loaded)
    finally:
        loaded.close()


def connected(
    client: Pod, server: Pod, family: socket.AddressFamily
) -> tuple[socket.socket, socket.socket]:
    """Both ends of a TCP connection."""
    address = server.ip6 if family == socket.AF_INET6 else server.ip
    listening = server.netns.call(lambda: socket.create_server(("", PORT), family=family))
    with listening:
        near = client.netns.call(lambda: socket.create_connection((address, PORT), SILENCE_S))
        far, _ = listening.accept()
    far.settimeout(SILENCE_S)
    return near, far
