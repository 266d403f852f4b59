"""Sends the same packets on the fast path and on the normal path, and compares what arrives."""

from __future__ import annotations

import random
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass

from tests.fast_path.frames import (
    ACK,
    SYN,
    TCP,
    Connection,
    Way,
    build,
    is_intact,
    random_frames,
    whole_frames,
)
from tests.fast_path.site import FAR, PORT, Site
from tests.lab.encryption.encrypted_lab import router_of
from tests.lab.fast_path.test_fast_path import SOON_S
from tests.lab.spaces import host
from tests.waiting import wait_until
from weave.router.v1 import router_pb2
from weave_lab import Node
from weave_netlink import conntrack, conntrack_search
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket

# Packets of a connection in `compare_random`, about.
_PACKETS = 20
# Of services/router/bpf/admission.h: half of its queue, and the packets before a request.
_ASKING, _FIRST_PACKETS = 32, 32


@dataclass(frozen=True, slots=True)
class Outcome:
    """What has arrived. `only_fast` and `only_normal`: frames that arrived on only one path."""

    sent: int
    arrived: int
    # How many packets the programs of both nodes have sent on, and how many connections they have
    # stored.
    handled: int
    learned: int
    only_fast: list[bytes]
    only_normal: list[bytes]


def compare_random(site: Site, seed: int, count: int) -> Outcome:
    """Compares random packets. Many have a fault."""
    rng = random.Random(seed)
    connections = site.connections(160 + count // _PACKETS)
    return _compare(site, connections, list(random_frames(rng, connections, site.macs, count)))


def compare_many(site: Site, seed: int, count: int) -> Outcome:
    """Compares packets of many connections."""
    connections = site.connections(count)
    packets = list(whole_frames(random.Random(seed), connections, site.macs))
    return _compare(site, connections, packets)


def _compare(
    site: Site, connections: Sequence[Connection], packets: Sequence[tuple[int, bytes]]
) -> Outcome:
    """Sends the packets twice, each time over new connections."""
    _switch(site, "on")
    _begin(site, connections)
    _get_admitted(site, [each for each in connections if each.there.protocol == TCP])
    # The router reads the counters again.
    _switch(site, "on")
    before = _counters(site)
    fast = site.send(packets)
    _switch(site, "off")
    handled, learned = (now - then for now, then in zip(_counters(site), before, strict=True))
    _begin(site, connections)
    normal = site.send(packets)
    return Outcome(
        len(packets),
        normal.total(),
        handled,
        learned,
        [each for each in (fast - normal).elements() if is_intact(each)],
        [each for each in (normal - fast).elements() if is_intact(each)],
    )


def _switch(site: Site, state: str) -> None:
    for node in site.nodes:
        assert not node.exec(["weave", "fastpath", state]).stderr


def _counters(site: Site) -> tuple[int, int]:
    """Those of both nodes, as of the last switch."""
    handled = learned = 0
    for node in site.nodes:
        with router_of(node) as router:
            found = router.GetStatus(router_pb2.GetStatusRequest()).fast_path
        handled += found.sent + found.received + found.local
        learned += found.learned
    return handled, learned


def _begin(site: Site, connections: Sequence[Connection]) -> None:
    """Makes the kernel forget all connections, and opens them again."""
    for node in site.nodes:
        node.exec(["conntrack", "-F"])
    tcp = [each for each in connections if each.there.protocol == TCP]
    for ways, flags in (
        ([each.there for each in tcp], SYN),
        ([each.back for each in tcp], SYN | ACK),
        ([each.there for each in tcp], ACK),
    ):
        site.send(_empty(site, ways, flags))
    ways = [way for each in connections for way in (each.there, each.back)]

    def are_assured() -> bool:
        site.send(_empty(site, ways, ACK))
        return all(map(_is_assured, site.nodes))

    wait_until(are_assured, SOON_S)


def _get_admitted(site: Site, connections: Sequence[Connection]) -> None:
    """Sends until the routers have relaxed the entries. They take few requests at a time."""
    for start in range(0, len(connections), _ASKING):
        some = connections[start : start + _ASKING]
        packets = _empty(site, [way for each in some for way in (each.there, each.back)], ACK)

        def are_relaxed(packets=packets, some=some) -> bool:
            site.send(packets * _FIRST_PACKETS)
            return all(_is_relaxed(site.nodes[each.back.sender == FAR], each.back) for each in some)

        wait_until(are_relaxed, SOON_S)


def _is_relaxed(node: Node, way: Way) -> bool:
    request = conntrack.find(conntrack.Direction(way.source, way.target, TCP, *way.ports))
    with closing(host(node).call(lambda: NetlinkSocket(NETLINK_NETFILTER))) as kernel:
        return conntrack_search.has_liberal(kernel.get(request).payload)


def _empty(site: Site, ways: Sequence[Way], flags: int) -> list[tuple[int, bytes]]:
    return [(way.sender, build(way, site.macs[way.sender], b"", flags)) for way in ways]


def _is_assured(node: Node) -> bool:
    """Whether connection tracking has seen enough answers."""
    listed = node.exec(["cat", "/proc/net/nf_conntrack"]).stdout.splitlines()
    ours = [line for line in listed if f"port={PORT} " in line]
    return bool(ours) and all("[ASSURED]" in line for line in ours)
