"""npc finds the tracked connections of its pods, and marks those that policies forbid."""

from __future__ import annotations

import random
import socket
from collections import Counter
from collections.abc import Iterator
from functools import partial

import pytest
from pyroute2 import NFCTSocket
from pyroute2.netlink.nfnetlink.nfctsocket import NFCTAttrTuple

from tests.kernel.namespaces import Netns, netns
from weave_model.prefix import Family, Prefix, format_address
from weave_netlink.listener import Listener
from weave_netlink.socket import NETLINK_NETFILTER
from weave_nftables.monitor import GROUPS as NFTABLES_GROUPS
from weave_npc.core.verdicts.verdict import Flow
from weave_npc.kernel.connections import Alike, Connections, NewConnections
from weave_npc.kernel.expressions import CUT_LABEL, PROTOCOLS
from weave_policy.facts import Protocol

pytestmark = pytest.mark.kernel

POD, POD6 = Prefix.parse("10.1.0.1"), Prefix.parse("fd00::1:1")
CLIENTS = [Prefix.parse(f"10.1.0.{number}") for number in range(2, 6)]
CLIENTS6 = [Prefix.parse(f"fd00::1:{number}") for number in range(2, 6)]
TRACKED = 600
CHAIN = "add table inet labels; add chain inet labels marks"


@pytest.fixture
def node() -> Iterator[Netns]:
    with netns("node") as made:
        # Without a rule that sets labels the kernel keeps none.
        made.run("nft", f"{CHAIN}; add rule inet labels marks ct label set {CUT_LABEL}")
        yield made


@pytest.fixture
def connections(node: Netns) -> Iterator[Connections]:
    made = node.call(Connections)
    yield made
    made.close()


def track(flows: list[Flow], service: str = "") -> None:
    """Adds a connection for each flow, with a client port of its own.

    With `service` the clients have asked for this IPv4 address at port 8000.
    """
    for family, number in ((Family.IPV4, 2), (Family.IPV6, 10)):
        with NFCTSocket(number) as table:
            for port, flow in enumerate(flows, 2048 if service else 1024):
                if flow.source.family is not family or flow.protocol is None:
                    continue
                ends = [format_address(family, e.address) for e in (flow.source, flow.destination)]
                made = partial(NFCTAttrTuple, family=number, proto=PROTOCOLS[flow.protocol])
                table.entry(
                    "add",
                    timeout=300,
                    tuple_orig=made(
                        saddr=ends[0],
                        daddr=service or ends[1],
                        sport=port,
                        dport=8000 if service else flow.port,
                    ),
                    tuple_reply=made(saddr=ends[1], daddr=ends[0], sport=flow.port, dport=port),
                )


def flows(rng: random.Random) -> list[Flow]:
    """Connections between the pod and others, and between others."""
    found = []
    for _ in range(TRACKED):
        pod, clients = rng.choice([(POD, CLIENTS), (POD6, CLIENTS6)])
        ends = rng.sample([pod, *clients], 2)
        protocol = rng.choice([Protocol.TCP, Protocol.UDP])
        found.append(Flow(ends[0], ends[1], protocol, rng.choice([53, 80])))
    return found


def involves_pod(flow: Flow) -> bool:
    return not {POD, POD6}.isdisjoint({flow.source, flow.destination})


def all_of(connections: Connections) -> list[Alike]:
    return [each for part in connections.involving([POD, POD6]) for each in part]


def test_connections_of_a_pod_are_found_among_others(node: Netns, connections: Connections) -> None:
    tracked = flows(random.Random(1))
    node.call(partial(track, tracked))

    found = all_of(connections)

    counts: Counter[Flow] = Counter()
    for each in found:
        counts[each.flow] += each.count
    assert counts == Counter(flow for flow in tracked if involves_pod(flow))
    assert len(found) == len(counts)


def test_only_the_given_connections_are_cut_and_healed(
    node: Netns, connections: Connections
) -> None:
    node.call(partial(track, flows(random.Random(2))))
    found = all_of(connections)

    connections.mark(found[::2], [])
    cut = {each.flow for each in all_of(connections) if each.is_cut}
    connections.mark([], found[::4])
    still_cut = {each.flow for each in all_of(connections) if each.is_cut}

    assert cut == {each.flow for each in found[::2]}
    assert still_cut == cut - {each.flow for each in found[::4]}


def test_connection_through_a_service_is_told_from_a_direct_one(
    node: Netns, connections: Connections
) -> None:
    flow = Flow(CLIENTS[0], POD, Protocol.TCP, 80)
    node.call(partial(track, [flow] * 2))
    node.call(partial(track, [flow] * 3, "10.96.0.10"))

    found = {each.service: (each.flow, each.count) for each in all_of(connections)}

    service = Prefix.parse("10.96.0.10"), 8000
    assert found == {None: (flow, 2), service: (flow, 3)}


@pytest.mark.parametrize("is_counted", [True, False])
def test_bytes_of_connections_are_those_that_the_kernel_counts(
    node: Netns, connections: Connections, is_counted: bool
) -> None:
    node.set_sysctl("net/netfilter/nf_conntrack_acct", str(int(is_counted)))
    node.run("ip", "addr", "add", str(POD), "dev", "lo")

    def send() -> None:
        address = format_address(POD.family, POD.address)
        for _ in range(2):
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
                client.sendto(bytes(100), (address, 53))

    node.call(send)
    [found] = [each for each in all_of(connections) if each.flow.protocol is Protocol.UDP]

    # Each datagram has 28 bytes of headers.
    assert (found.count, found.volume) == (2, 2 * 128 if is_counted else 0)


def test_new_connections_of_a_pod_are_reported(node: Netns) -> None:
    tracked = flows(random.Random(3))
    node.call(partial(track, tracked[:10]))
    new = node.call(NewConnections)
    node.call(partial(track, tracked[10:]))

    found, left_out = new.involving([POD, POD6], 1000)

    counts: Counter[Flow] = Counter()
    for each in found:
        counts[each.flow] += each.count
    assert counts == Counter(flow for flow in tracked[10:] if involves_pod(flow))
    assert left_out == 0
    assert new.involving([POD, POD6], 1000) == ([], 0)
    node.call(partial(track, [Flow(CLIENTS[0], POD, Protocol.TCP, 443)]))
    assert new.involving([], 1000) == ([], 0)
    new.close()


def test_new_connection_says_whether_it_has_an_answer(node):
    node.run("ip", "addr", "add", str(POD), "dev", "lo")
    new, address = node.call(NewConnections), format_address(POD.family, POD.address)

    def send():
        with socket.create_server((address, 80)), socket.socket(type=socket.SOCK_DGRAM) as client:
            socket.create_connection((address, 80)).close()
            client.sendto(b"", (address, 53))

    node.call(send)
    found, _ = new.involving([POD], 10)
    new.close()

    assert {each.flow.port: each.is_unanswered for each in found} == {80: False, 53: True}


def test_new_connections_beyond_the_limit_are_counted(node: Netns) -> None:
    new = node.call(NewConnections)
    to_ports = [Flow(CLIENTS[0], POD, Protocol.TCP, port) for port in (80, 81, 82, 80, 82)]
    others = Flow(CLIENTS[0], CLIENTS[1], Protocol.TCP, 80)
    node.call(partial(track, [*to_ports, others]))

    found, left_out = new.involving([POD], 2)

    assert [(each.flow.port, each.count) for each in found] == [(80, 2), (81, 1)]
    assert left_out == 2
    new.close()


@pytest.mark.parametrize("is_cut", [True, False])
def test_the_router_hears_of_cut_connections(
    node: Netns, connections: Connections, *, is_cut: bool
) -> None:
    """Otherwise its fast path would deliver their packets until the end of the lease."""
    node.call(partial(track, [Flow(CLIENTS[0], POD, Protocol.TCP, 80)]))
    found = [alike for part in connections.involving([POD]) for alike in part]
    rules = node.run("nft", "list", "ruleset")
    listener = node.call(lambda: Listener(NETLINK_NETFILTER, NFTABLES_GROUPS))

    connections.mark(found if is_cut else [], [] if is_cut else found)

    events = listener.read()
    listener.close()
    assert bool(events) is is_cut
    assert node.run("nft", "list", "ruleset") == rules
