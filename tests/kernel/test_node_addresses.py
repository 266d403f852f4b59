"""A probe tells a host at an address from a router that speaks about it."""

import asyncio
import socket
from functools import partial

import pytest

from tests.kernel.namespaces import join, netns
from weave_model.prefix import Prefix
from weave_router.features.node_addresses.core.reach import Answer
from weave_router.features.node_addresses.probe import probe

pytestmark = pytest.mark.kernel

NEAR, FAR = ("192.0.2.1/24", "fd01::1/64"), ("192.0.2.2", "fd01::2")
BEHIND = "198.51.100.9", "fd02::9"
REJECT = "table inet t { chain c { type filter hook prerouting priority 0; %s; }; }"


@pytest.fixture
def hosts():
    with netns("near") as near, netns("far") as far:
        join(near, far, "eth0", "eth0")
        for own, other, length in zip(NEAR, FAR, (24, 64), strict=True):
            nodad = ["nodad"] if length == 64 else []
            near.run("ip", "address", "add", own, "dev", "eth0", *nodad)
            far.run("ip", "address", "add", f"{other}/{length}", "dev", "eth0", *nodad)
            near.run("ip", "route", "add", "default", "via", other)
        assert all(map(near.ping, FAR))
        yield near, far


def answers(near, addresses):
    async def of_all():
        return await asyncio.gather(*(probe(Prefix.parse(each), [6443]) for each in addresses))

    return set(near.call(lambda: asyncio.run(of_all())))


@pytest.mark.parametrize("port", [6783, 10250, 6443])
def test_each_server_of_a_node_counts_and_gets_no_connection(hosts, port):
    near, far = hosts
    listen = partial(
        socket.create_server, ("::", port), family=socket.AF_INET6, dualstack_ipv6=True
    )

    with far.call(listen) as server:
        assert answers(near, FAR) == {Answer.NODE}

        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()


def test_host_that_refuses_is_there(hosts):
    near, far = hosts
    assert answers(near, FAR) == {Answer.REFUSAL}

    far.run("nft", REJECT % "meta l4proto tcp reject with icmpx admin-prohibited")

    assert answers(near, FAR) == {Answer.REFUSAL}


@pytest.mark.parametrize("verdict", ["drop", "reject"])
def test_router_that_drops_or_rejects_is_no_host(hosts, verdict):
    near, far = hosts
    far.run("sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1")
    far.run("ip", "link", "add", "out", "up", "type", "bridge")
    for network in ("198.51.100.0/24", "fd02::/64"):
        far.run("ip", "route", "add", network, "dev", "out")
    far.run("nft", REJECT.replace("prerouting", "forward") % verdict)

    assert answers(near, BEHIND) == {Answer.NONE}
