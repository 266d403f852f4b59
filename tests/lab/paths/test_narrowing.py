"""ICMP errors about a narrower path start probes, and only these lower the MTU.

The routers make no routine test of the MTU here. So without the errors, no transfer would end.
"""

import contextlib
import os
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.kernel import packets
from tests.lab.egress.egress_lab import status as brief_status
from tests.lab.encryption import encrypted_lab
from tests.lab.fast_path.test_fast_path import ON as FAST_PATH
from tests.lab.paths.blocked_ports import blocked, wait_for_port
from tests.lab.paths.narrow_link import narrowed
from tests.lab.sharing import DUAL_STACK_RANGES
from tests.lab.spaces import connected, host, inside, underlay
from tests.waiting import wait_until
from weave.router.v1 import router_pb2
from weave_lab import Lab, LabSpec

pytestmark = [pytest.mark.lab, pytest.mark.long]

RARE_CHECKS = {"PYTHONPATH": str(Path(__file__).with_name("rare_checks"))}
WIDE, NARROW, PORT = 1500, 1400, 8099
OVERHEAD = {4: 50, 6: 70}
PATIENCE_S = 30


class Site:
    """Nodes with a pod each, and tunnels over one IP version. Only IPv4 has a third node."""

    def __init__(self, lab, version):
        self.lab, self.version, self.wire = lab, version, underlay(lab)
        self.n1, self.n2, *_ = lab.nodes()
        self.full, self.reduced = (mtu - OVERHEAD[version] for mtu in (WIDE, NARROW))
        self.near, self.far = self.n1.pod("a"), self.n2.pod("a")

    def address(self, node):
        return node.address if self.version == 4 else node.layout.address6

    def narrowed(self, one, other):
        """Each time to another MTU, because a document may still name the last one."""
        self.reduced -= 1
        mtu = self.reduced + OVERHEAD[self.version]
        return narrowed(self.wire, (self.address(one), self.address(other)), mtu)

    def path(self, node, peer):
        with encrypted_lab.router_of(node) as router:
            paths = router.GetStatus(router_pb2.GetStatusRequest(), wait_for_ready=True).paths
        found = (path for path in paths if path.underlay_address == self.address(peer))
        return next(found, router_pb2.GetStatusResponse.Path())

    def mtus(self, node, peer):
        """That in the status, and those of the routes to the peer's pod."""
        routes = (
            host(node).ip_json("route", "get", "fibmatch", a) for a in peer.pod("a").addresses
        )
        of_routes = {each.get("metrics", [{}])[0].get("mtu", self.full) for (each,) in routes}
        return {self.path(node, peer).mtu, *of_routes}

    def wait_for_mtu(self, mtu):
        def found():
            return self.mtus(self.n1, self.n2) | self.mtus(self.n2, self.n1)

        wait_until(lambda: found() == {mtu}, state=found)

    def settle(self):
        """All tunnels are verified and wide, and no pod remembers a smaller MTU."""
        nodes = self.lab.nodes()

        def is_settled(node, peer):
            path = self.path(node, peer)
            return path.rtt_s and not path.via and self.mtus(node, peer) == {self.full}

        wait_until(lambda: all(is_settled(a, b) for a in nodes for b in nodes if a.name != b.name))
        for node in nodes:
            wait_until(lambda node=node: len(verified(node)) >= len(nodes) - 1)
            for version in "46":
                inside(node.pod("a")).run("ip", f"-{version}", "route", "flush", "cache")

    def passes_full_size(self, versions=(4, 6)):
        ping, headers = inside(self.near).ping, {4: 28, 6: 48}
        return all(
            ping(self.far.addresses[v == 6], options=("-Mdo", f"-s{self.full - headers[v]}"))
            for v in versions
        )

    def cached(self, node, peer):
        """What the kernel has learnt about the underlay."""
        return "mtu" in host(node).run("ip", "route", "get", self.address(peer))


@contextlib.contextmanager
def started(version, variables):
    nodes = 3 if version == 4 else 2
    with Lab.create(LabSpec(f"t-narrow{version}", nodes, DUAL_STACK_RANGES, variables)) as lab:
        for node in lab.nodes() if version == 6 else ():
            node.launch(environment={"WEAVE_UNDERLAY_ADDRESS": node.layout.address6})
        lab.start()
        for node in lab.nodes():
            node.add_pod("a")
        yield Site(lab, version)


@pytest.fixture(scope="module")
def sites():
    with contextlib.ExitStack() as stack:
        made = {}

        def settled(version):
            if version not in made:
                variables = RARE_CHECKS | (FAST_PATH if version == 4 else {})
                made[version] = stack.enter_context(started(version, variables))
            made[version].settle()
            return made[version]

        yield settled


def verified(node):
    return [line for line in node.log("router").splitlines() if "MTU verified" in line]


def transfer(sender, receiver):
    """Large packets go one way only."""
    data = os.urandom(300_000)
    for end in (sender, receiver):
        end.settimeout(PATIENCE_S)
    with ThreadPoolExecutor(1) as thread, receiver.makefile("rb") as stream:
        thread.submit(sender.sendall, data)
        assert stream.read(len(data)) == data


def connection(site, inner):
    return connected(site.near, site.far, site.far.addresses[inner == 6], PORT, PORT)


def switch_fast_path(site, word):
    for node in site.lab.nodes():
        done = node.exec(["weave", "fastpath", word])
        assert done.returncode == 0, done.stderr


def source_towards(space, address):
    return space.ip_json("route", "get", address)[0]["prefsrc"]


def with_checksum(message):
    return message[:2] + struct.pack("!H", packets._checksum(message)) + message[4:]


def too_big(quoted, mtu=NARROW):
    """The ICMP message. The kernel adds the checksum of ICMPv6."""
    if quoted[0] >> 4 == 6:
        return struct.pack("!BBHI", 2, 0, 0, mtu) + quoted
    return with_checksum(struct.pack("!BBHHH", 3, 4, 0, 0, mtu) + quoted)


def tunnel_packet(source, destination):
    make = packets.udp6_packet if ":" in source else packets.udp_packet
    return make(source, destination, 6784, packets.vxlan(bytes(64)))


def echo(address, *, is_reply):
    kind = (128 + is_reply) if ":" in address else (0 if is_reply else 8)
    return with_checksum(struct.pack("!BBHHH", kind, 0, 0, 7, 1))


def echo_reply(source, destination):
    """The kernel believes an error about this without any test."""
    message = echo(source, is_reply=True)
    if ":" in source:
        return packets.ipv6_packet(source, destination, socket.IPPROTO_ICMPV6, message)
    return packets.ipv4_packet(source, destination, socket.IPPROTO_ICMP, message)


def send(space, destination, *messages):
    family = packets.family_of(destination)
    protocol = socket.IPPROTO_ICMPV6 if family == socket.AF_INET6 else socket.IPPROTO_ICMP
    with space.call(lambda: socket.socket(family, socket.SOCK_RAW, protocol)) as sender:
        for message in messages:
            sender.sendto(message, (destination, 0))


@contextlib.contextmanager
def hinted_probes(site):
    """The result counts the packets of n1 that have the size in the errors."""
    rule = f"iifname n1 udp dport 6784 meta length {NARROW} counter name seen"
    chain = f"chain c {{ type filter hook prerouting priority -5; {rule}; }}"
    site.wire.run("nft", f"table bridge hinted {{ counter seen {{ }}; {chain}; }}")
    try:
        listing = "nft", "list counter bridge hinted seen"
        yield lambda: int(site.wire.run(*listing).split("packets")[1].split()[0])
    finally:
        site.wire.run("nft", "delete table bridge hinted")


@pytest.mark.parametrize(
    ("outer", "inner", "fast_path"),
    [(4, 4, "on"), (4, 6, "on"), (4, 4, "off"), (4, 6, "off"), (6, 4, ""), (6, 6, "")],
)
def test_connections_go_on_when_the_path_narrows(sites, outer, inner, fast_path):
    site = sites(outer)
    if fast_path:
        switch_fast_path(site, fast_path)

    with connection(site, inner) as ends:
        sender, receiver = ends if inner == 4 else reversed(ends)
        sending = site.n1 if inner == 4 else site.n2
        sent = brief_status(sending).fast_path.sent
        wait_until(
            lambda: (
                transfer(sender, receiver)
                or fast_path != "on"
                or brief_status(sending).fast_path.sent > sent + 20
            )
        )
        with site.narrowed(site.n1, site.n2):
            transfer(sender, receiver)
            # The other node has sent no large packet yet.
            site.wait_for_mtu(site.reduced)
            transfer(receiver, sender)

    site.wait_for_mtu(site.full)


@pytest.mark.parametrize("outer", [4, 6])
def test_new_connection_works_after_the_path_has_narrowed(sites, outer):
    site = sites(outer)

    with site.narrowed(site.n1, site.n2), connection(site, outer) as (near, far):
        transfer(far, near)
        transfer(near, far)

        site.wait_for_mtu(site.reduced)


def test_connection_goes_on_at_the_fallback_port(sites):
    site = sites(4)

    with blocked(site.lab, site.n1, site.n2):
        wait_for_port(site.n1, site.n2, 6783)
        with connection(site, 4) as ends, site.narrowed(site.n1, site.n2):
            transfer(*ends)

            site.wait_for_mtu(site.reduced)
    wait_for_port(site.n1, site.n2, 6784)


@pytest.mark.parametrize("half", ["n1", "n2"])
def test_connection_goes_on_when_one_half_of_a_relayed_path_narrows(sites, half):
    site = sites(4)
    site.lab.cut("n1", "n2")
    try:
        wait_until(lambda: site.path(site.n1, site.n2).via and site.path(site.n2, site.n1).via)
        wait_until(site.passes_full_size)
        with connection(site, 4) as ends, site.narrowed(site.lab.node(half), site.lab.node("n3")):
            transfer(*ends)

            site.wait_for_mtu(site.reduced)
    finally:
        site.lab.heal("n1", "n2")


@pytest.mark.parametrize("outer", [4, 6])
@pytest.mark.parametrize("count", [1, 5000])
def test_false_errors_about_the_tunnel_change_nothing(sites, outer, count):
    site = sites(outer)
    own, peer, logged = site.address(site.n1), site.address(site.n2), verified(site.n1)

    with hinted_probes(site) as probes:

        def starts_probes():
            """The limit of the rule may still be used up."""
            send(site.wire, own, *[too_big(tunnel_packet(own, peer))] * count)
            assert not site.cached(site.n1, site.n2)
            return probes() > 0

        wait_until(starts_probes)

        assert site.passes_full_size()
        assert probes() < 50
    assert site.mtus(site.n1, site.n2) == {site.full}
    assert verified(site.n1) == logged


@pytest.mark.parametrize("outer", [4, 6])
def test_probes_are_not_fooled_by_a_false_error_that_the_kernel_believes(sites, outer):
    site = sites(outer)
    own, peer, logged = site.address(site.n1), site.address(site.n2), verified(site.n1)
    if outer == 4:
        switch_fast_path(site, "off")

    with hinted_probes(site) as probes:
        send(site.wire, own, too_big(echo_reply(own, peer)))
        wait_until(lambda: site.cached(site.n1, site.n2))
        # The kernel would pass the false MTU on to the sender of an IPv6 packet.
        wait_until(lambda: site.passes_full_size([4]) and probes() > 0, PATIENCE_S)

    assert site.mtus(site.n1, site.n2) == {site.full}
    assert verified(site.n1) == logged


@pytest.mark.parametrize("outer", [4, 6])
def test_errors_of_a_pod_reach_neither_router_nor_kernel(sites, outer):
    site = sites(outer)
    one, other = site.address(site.n1), site.address(site.n2)
    near, far = inside(site.near), inside(site.far)
    overlay = source_towards(host(site.n1), site.near.addresses[outer == 6])
    errors = too_big(tunnel_packet(one, other)), too_big(echo_reply(one, other))
    # The masquerade makes this an error of n2 about a packet of n1.
    related = too_big(echo_reply(one, site.far.addresses[outer == 6]))

    with hinted_probes(site) as probes:
        for pod, node in ((near, one), (near, overlay), (far, overlay), (far, one)):
            send(pod, node, *errors)
        send(far, one, echo(one, is_reply=False))
        assert far.ping(one)
        send(far, one, related)
        assert far.ping(one)

        assert not site.cached(site.n1, site.n2)
        assert site.passes_full_size()
        assert probes() == 0


@pytest.mark.parametrize("outer", [4, 6])
def test_node_still_learns_the_mtu_towards_a_pod_from_another_node(sites, outer):
    site = sites(outer)
    pod, there = site.far.addresses[outer == 6], host(site.n2)
    route = there.run("ip", "route", "show", pod) or there.run("ip", "-6", "route", "show", pod)
    ping = "-Mdo", f"-s{site.full - 48}"
    site.n2.kill("router")
    try:
        there.run("ip", "route", "change", *route.split(), "mtu", "lock", "1300")

        host(site.n1).ping(pod, options=ping)

        assert "mtu 1300" in host(site.n1).run("ip", "route", "get", pod)
    finally:
        site.n2.start("router")
        host(site.n1).run("ip", f"-{outer}", "route", "flush", "cache")
