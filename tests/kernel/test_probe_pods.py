"""The router's two probe pods. Their packets pass the same rules as packets of pods, and the
trace shows where they end."""

from __future__ import annotations

import errno
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace

import pytest

from tests.descriptors import high_descriptors
from tests.kernel.cluster import Cluster, Node, cluster
from tests.waiting import wait_until
from weave_model.prefix import Family, format_address
from weave_netlink.socket import NetlinkSocket
from weave_router.core.attach import ports
from weave_router.core.attach.probe_pods import ProbePod, probe_pods
from weave_router.core.rules.packet_trace import Journey, Place, culprit
from weave_router.core.state import Accept
from weave_router.kernel.firewall.nftables import Nftables
from weave_router.kernel.netlink.links import remove
from weave_router.kernel.pod_link import PodLink
from weave_router.kernel.probes.probe_pods import ProbePods

pytestmark = pytest.mark.kernel

ANSWER_S = 2.0
SILENCE_S = 0.2
BOTH = set(Family)


@pytest.fixture(scope="module", params=[0, 1], ids=lambda value: f"rp_filter{value}")
def shared(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with cluster(2, pods=1, rp_filter=request.param) as made:
        yield made


@pytest.fixture
def a(shared: Cluster) -> Iterator[Node]:
    yield shared.nodes[0]
    shared.reconcile()


class Bench:
    """The two probe pods of a node, attached and open."""

    def __init__(self, node: Node) -> None:
        self.node = node
        options = node.inputs.options
        self.pods: tuple[ProbePod, ...] = probe_pods(options.universes, options.mtu)
        self.kernel: ProbePods = node.netns.call(node.kernel.probe_pods)
        links = [
            PodLink(ports.link(p.port), tuple(ports.neighbours(p.port)), p.sandbox)
            for p in self.pods
        ]
        node.netns.call(lambda: self.kernel.attach(links))
        node.inputs = replace(node.inputs, ports=(*node.inputs.ports, *(p.port for p in self.pods)))
        node.reconcile()

    def exchange(self, timeout_s: float = ANSWER_S) -> set[Family]:
        return self.kernel.exchange(self.pods[0].port.addresses, timeout_s)

    def trace(self) -> list[Journey]:
        return self.node.netns.call(lambda: self.kernel.trace(lambda: self.exchange(SILENCE_S)))

    def close(self) -> None:
        self.kernel.detach()
        links = {p.port.link for p in self.pods}
        ports_left = tuple(p for p in self.node.inputs.ports if p.link not in links)
        self.node.inputs = replace(self.node.inputs, ports=ports_left)


@pytest.fixture
def bench(a: Node) -> Iterator[Bench]:
    made = Bench(a)
    yield made
    made.close()


def test_probes_work_with_high_descriptors(shared: Cluster, bench: Bench) -> None:
    targets = shared.nodes[1].inputs.overlay

    with high_descriptors():
        assert bench.exchange() == BOTH
        assert bench.kernel.reach(targets, ANSWER_S) == set(targets)
        assert bench.trace()
        with pytest.raises(OSError, match="needs a descriptor below 1024"):
            Nftables()


@pytest.mark.parametrize("vanishes", [False, True])
def test_link_of_a_former_sandbox_does_not_stop_an_attach(a, monkeypatch, vanishes):
    """The kernel removes the link of an ended sandbox at a moment of its own choice."""
    options, execute = a.inputs.options, NetlinkSocket.execute
    name = probe_pods(options.universes, options.mtu)[0].port.link
    wait_until(lambda: name not in a.netns.run("ip", "link"))
    a.netns.run("ip", "link", "add", name, "type", "veth")

    def execute_and_lose_the_link(socket, requests):
        failures = execute(socket, requests)
        if vanishes and any(each.error.errno == errno.EEXIST for each in failures):
            execute(socket, [remove(name)])
        return failures

    monkeypatch.setattr(NetlinkSocket, "execute", execute_and_lose_the_link)

    with closing(Bench(a)) as bench:
        assert bench.exchange() == BOTH


def test_packets_pass_between_the_probe_pods_and_to_a_peer(shared: Cluster, bench: Bench) -> None:
    peer = shared.nodes[1].inputs.overlay
    assert peer is not None

    assert bench.exchange() == BOTH
    assert bench.kernel.reach(peer, ANSWER_S) == set(peer)
    # Each exchange is a new connection, so every repetition must pass.
    assert bench.exchange() == BOTH


@pytest.mark.parametrize(
    ("pod", "family", "step", "length"),
    [(0, Family.IPV6, 1, 112), (1, Family.IPV4, -1, 24)],
    ids=["anycast", "broadcast"],
)
def test_outdone_reports_a_host_network_that_covers_a_probe_pod(
    bench: Bench, pod: int, family: Family, step: int, length: int
) -> None:
    netns = bench.node.netns
    assert netns.call(bench.kernel.outdone) == set()
    address = bench.pods[pod].address(family)
    assert address is not None
    near = format_address(family, address.address + step)

    netns.run("ip", "link", "add", "taker", "type", "bridge")
    try:
        netns.run("ip", "link", "set", "taker", "up")
        # `nodad` skips duplicate detection, which takes a second.
        quick = ["nodad"] if family is Family.IPV6 else []
        netns.run("ip", "addr", "add", f"{near}/{length}", "dev", "taker", *quick)

        # The kernel adds the anycast route from a work queue.
        wait_until(lambda: netns.call(bench.kernel.outdone) == {family})
        assert bench.exchange(SILENCE_S) == BOTH - {family}
    finally:
        netns.run("ip", "link", "delete", "taker")


REFUSALS = {
    "last rule rejects": "chain refuse { HOOK ct state established,related accept; reject; }",
    "last rule drops": "chain refuse { HOOK ct state established,related accept; drop; }",
    "rule behind jumps": (
        "chain deep { reject; } ; chain sub { goto deep; } ; chain refuse { HOOK jump sub; }"
    ),
    "policy": "chain refuse { type filter hook forward priority 0; policy drop; }",
}
HOOK = "type filter hook forward priority 0; policy accept;"


@pytest.mark.parametrize("kind", REFUSALS)
@pytest.mark.parametrize("family", ["inet", "ip", "ip6"])
def test_trace_names_the_chain_that_refuses(bench: Bench, kind: str, family: str) -> None:
    rules = REFUSALS[kind].replace("HOOK", HOOK)
    bench.node.foreign(f"table {family} wall {{ {rules} ; }}")
    refused = {"inet": BOTH, "ip": {Family.IPV4}, "ip6": {Family.IPV6}}[family]

    assert bench.exchange(SILENCE_S) == BOTH - refused
    chains = {culprit(journey) for journey in bench.trace()}
    assert chains - {None} == {Accept(family, "wall", "refuse")}


@pytest.mark.parametrize("direction", ["iifname", "oifname"])
def test_trace_names_the_chain_between_pods_and_tunnels(
    shared: Cluster, bench: Bench, direction: str
) -> None:
    peer = shared.nodes[1].inputs.overlay
    assert peer is not None
    bench.node.foreign(
        f'table inet wall {{ chain refuse {{ {HOOK} {direction} "vxlan*" drop; }} ; }}'
    )

    assert bench.exchange() == BOTH
    assert bench.kernel.reach(peer, SILENCE_S) == set()
    journeys = bench.node.netns.call(lambda: bench.kernel.trace_to(peer, SILENCE_S))
    assert {culprit(journey) for journey in journeys} - {None} == {Accept("inet", "wall", "refuse")}


def test_trace_shows_how_far_a_packet_came(bench: Bench) -> None:
    assert {journey.place for journey in bench.trace()} == {Place.AFTER_POSTROUTING}

    for family in ("ipv4/ip_forward", "ipv6/conf/all/forwarding"):
        bench.node.netns.set_sysctl(f"net/{family}", "0")
    assert {journey.place for journey in bench.trace()} == {Place.AFTER_PREROUTING}


@pytest.mark.parametrize(
    ("program", "family"), [("iptables-legacy", Family.IPV4), ("ip6tables-legacy", Family.IPV6)]
)
def test_trace_distinguishes_iptables_legacy_from_nftables(
    bench: Bench, program: str, family: Family
) -> None:
    bench.node.netns.run(program, "-A", "FORWARD", "-j", "DROP")
    try:
        assert bench.exchange(SILENCE_S) == BOTH - {family}
        journeys = bench.trace()
    finally:
        bench.node.netns.run(program, "-F", "FORWARD")

    assert {journey.place for journey in journeys} == {Place.FORWARD, Place.AFTER_POSTROUTING}
    assert set(map(culprit, journeys)) == {None, Accept(program, "filter", "FORWARD")}


def test_trace_removes_its_table(bench: Bench) -> None:
    bench.trace()

    assert "weave-trace" not in bench.node.netns.run("nft", "list", "tables")


def test_reset_removes_the_table_of_an_unfinished_trace():
    with cluster(1, pods=0) as own:
        (node,) = own.nodes
        node.netns.run("nft", "add table inet weave-trace")

        node.netns.call(node.kernel.reset)

        assert "weave" not in node.netns.run("nft", "list", "tables")
