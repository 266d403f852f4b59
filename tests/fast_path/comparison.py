"""Sends the same packets on the fast path and on the normal path, and compares what arrives."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial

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
from tests.lab.fast_path.test_fast_path import SOON_S, forwarded, rule
from tests.lab.spaces import host
from tests.waiting import wait_until
from weave.router.v1 import router_pb2
from weave_lab import Node
from weave_netlink import conntrack, conntrack_search
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_router.core.rules.ruleset import ACCEPTED

# Packets of a connection in `compare_random`, about.
_PACKETS = 20
# The number of a connection that the other comparisons do not reach.
_NEVER_STORED = 40_000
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
    # How many they have put into the tunnel and taken out of it with an outer lease.
    wrapped: int
    unwrapped: int
    only_fast: list[bytes]
    only_normal: list[bytes]
    # How many packets the forward chains have seen only on the normal path. Only `compare_leased`.
    unseen: int = 0


def compare_random(site: Site, seed: int, count: int) -> Outcome:
    """Compares random packets. Many have a fault."""
    rng = random.Random(seed)
    connections = site.connections(160 + count // _PACKETS)
    return _compare(site, connections, list(random_frames(rng, connections, site.macs, count)))


def compare_leased(site: Site, seed: int, count: int) -> Outcome:
    """Compares random packets of connections that are never stored, like short ones."""
    connections = site.connections(160 + count // _PACKETS, _NEVER_STORED)
    packets = list(random_frames(random.Random(seed), connections, site.macs, count))
    seen = []

    def send() -> Counter[bytes]:
        before = sum(forwarded(node, "short") for node in site.nodes)
        arrived = site.send(packets)
        seen.append(sum(forwarded(node, "short") for node in site.nodes) - before)
        return arrived

    for node in site.nodes:
        unmark = f"meta mark set meta mark and {0xFFFFFFFF ^ ACCEPTED}"
        rule(node, "short", f"{unmark}; meta l4proto {{ tcp, udp }} counter")
    try:
        found = _compare(site, connections, packets, send)
    finally:
        for node in site.nodes:
            node.exec(["nft", "delete table inet short"])
    return replace(found, unseen=seen[1] - seen[0])


def compare_many(site: Site, seed: int, count: int) -> Outcome:
    """Compares packets of many connections."""
    connections = site.connections(count)
    packets = list(whole_frames(random.Random(seed), connections, site.macs))
    return _compare(site, connections, packets)


def _compare(
    site: Site,
    connections: Sequence[Connection],
    packets: Sequence[tuple[int, bytes]],
    send_unstored: Callable[[], Counter[bytes]] | None = None,
) -> Outcome:
    """Sends the packets twice, each time over new connections."""
    send = send_unstored or partial(site.send, packets)
    _switch(site, "on")
    _begin(site, connections)
    if not send_unstored:
        _get_admitted(site, [each for each in connections if each.there.protocol == TCP])
    # The router reads the counters again.
    _switch(site, "on")
    before = _counters(site)
    fast = send()
    _switch(site, "off")
    handled, learned, wrapped, unwrapped = (
        now - then for now, then in zip(_counters(site), before, strict=True)
    )
    _begin(site, connections)
    normal = send()
    return Outcome(
        len(packets),
        normal.total(),
        handled,
        learned,
        wrapped,
        unwrapped,
        [each for each in (fast - normal).elements() if is_intact(each)],
        [each for each in (normal - fast).elements() if is_intact(each)],
    )


def _switch(site: Site, state: str) -> None:
    for node in site.nodes:
        assert not node.exec(["weave", "fastpath", state]).stderr


def _counters(site: Site) -> tuple[int, int, int, int]:
    """Those of both nodes, as of the last switch."""
    handled = learned = wrapped = unwrapped = 0
    for node in site.nodes:
        with router_of(node) as router:
            found = router.GetStatus(router_pb2.GetStatusRequest()).fast_path
        handled += found.sent + found.received + found.local
        learned += found.learned
        wrapped += found.wrapped
        unwrapped += found.unwrapped
    return handled, learned, wrapped, unwrapped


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
