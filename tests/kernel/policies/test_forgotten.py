"""What npc and its table do with single packets of connections that conntrack has forgotten."""

import asyncio
import socket
import struct

import pytest

from tests.kernel.packets import ipv4_packet
from tests.kernel.policies.rig import CLOSED, DB, FROM_WEB, HOST, OTHER, WEB, admit
from tests.kernel.policies.test_gaps import ACK, DB6, OTHER6, SERVICES, arrives, host, load
from tests.kernel.policy_host import first_packet
from weave_netlink import policy_table
from weave_netlink.transactions import TransactionSocket
from weave_npc.metrics import PolicyCollector
from weave_runtime.testing.waiting import eventually

pytestmark = pytest.mark.kernel
__all__ = ["host"]

WEB6 = "fd00::2"
SYN, ESP = 2, 50
each_family = pytest.mark.parametrize(
    ("db", "web", "other"), [(DB, WEB, OTHER), (DB6, WEB6, OTHER6)], ids=["ipv4", "ipv6"]
)


def forget(rig):
    rig.host.space.run("conntrack", "-F")


def without_ports(source, destination):
    if ":" not in source:
        return ipv4_packet(source, destination, ESP, bytes(16))
    ends = b"".join(socket.inet_pton(socket.AF_INET6, each) for each in (source, destination))
    return struct.pack("!IHBB", 6 << 28, 16, ESP, 64) + ends + bytes(16)


@each_family
@pytest.mark.parametrize("kind", ["NetworkPolicy", "ClusterNetworkPolicy"])
async def test_flow_without_ports_ends_although_conntrack_forgets_it(rig, kind, db, web, other):
    await rig.put_pod("web", "web", web)
    await rig.put_pod("other", "web", other)
    await rig.allow_only_web(kind)
    async with rig.service() as made:
        await admit(made, "db", db)
        await rig.until(other, db, passes=True)
        for client in (web, other):
            assert rig.host.arrives(without_ports(client, db))
            assert rig.host.arrives(without_ports(db, client))
        forget(rig)
        await rig.put_pod("other", "other", other)
        await rig.until(other, db, passes=False)

        assert not rig.host.arrives(without_ports(db, other))
        await eventually(lambda: rig.host.arrives(without_ports(db, web)))

        assert not rig.host.arrives(without_ports(db, other))
        assert not rig.host.arrives(without_ports(other, db))


@each_family
async def test_cut_flow_stays_closed_after_a_flush_while_npc_is_down(rig, db, web, other):
    await rig.put_pod("web", "web", web)
    async with rig.service() as made:
        await admit(made, "db", db)
        for client in (web, other):
            assert arrives(rig, client, 4000, db, 80)
            assert arrives(rig, db, 80, client, 4000)
        await rig.put_policy("closed", CLOSED | FROM_WEB)
        await eventually(lambda: made.cutter.cut)

    forget(rig)

    assert not arrives(rig, db, 80, other, 4000)
    assert not arrives(rig, other, 4000, db, 80)
    assert arrives(rig, web, 4000, db, 80)
    assert arrives(rig, db, 80, web, 4000)
    # A client with a low port is no server.
    assert arrives(rig, db, 123, other, 40000)
    assert arrives(rig, other, 40000, db, 123)


@each_family
async def test_restored_connection_lets_its_server_open_nothing(rig, db, web, other):
    await rig.put_pod("web", "web", web)
    await rig.put_policy("closed", CLOSED | FROM_WEB | {"policyTypes": ["Ingress", "Egress"]})
    async with rig.service() as made:
        await admit(made, "db", db)

        await eventually(lambda: arrives(rig, db, 80, web, 40000, "TCP"))

        assert not arrives(rig, db, 80, web, 40000, "TCP", SYN)
        assert not arrives(rig, db, 80, other, 40000, "TCP")


@each_family
async def test_each_reset_is_counted_also_while_npc_is_down(rig, db, web, other):
    await rig.put_pod("web", "web", web)
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    segment = first_packet(other, db, "TCP", 40000, 80, ACK)
    async with rig.service() as made:
        await admit(made, "db", db)
        await eventually(lambda: rig.host.arrives(segment) or made.drops.latest)
        [*_, told] = made.drops.latest
        rig.host.count_arriving([segment])
        before = int(rig.host.space.run("nft", "list counter inet weave-npc resets").split()[8])

    rig.host.count_arriving([segment] * 1000)

    async with rig.service() as made:
        await eventually(lambda: made.drops.resets == before + 1000)
        [metric] = (m for m in PolicyCollector(made).collect() if m.name == "weavenpc_resets")
    assert metric.samples[0].value == before + 1000
    assert told.reason.startswith("reset: conntrack has forgotten the connection; ingress denied")


async def test_flood_of_one_pod_does_not_keep_another_connection_waiting(rig):
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    flood = [first_packet(OTHER, DB, "TCP", port, 50051, ACK) for port in range(20000, 50000)]
    async with rig.service() as made:
        await admit(made, "db", DB)
        assert rig.host.count_arriving(flood) == 0

        assert not arrives(rig, DB, 80, WEB, 40000, "TCP")

        # Only this one report can lead to the entry. npc needs longer for all of the flood.
        async with asyncio.timeout(1.5):
            listing = "conntrack", "-L", "--orig-src", WEB
            await eventually(lambda: "dport=80" in rig.host.space.run(*listing))


@each_family
async def test_withdrawn_address_passes_no_deny_rule_and_no_named_port(rig, db, web, other):
    """The table takes both addresses for pods that the database may talk to."""
    ports = [{"ports": [{"name": "http", "containerPort": 80}]}]
    for name, address in (("web", web), ("other", other)):
        await rig.put_pod(name, "web", address, containers=ports, nodeName="n2")
    await rig.allow_only_web("ClusterNetworkPolicy")
    egress = {"policyTypes": ["Egress"], "egress": [{"ports": [{"port": "http"}]}]}
    await rig.put_policy("named", CLOSED | egress)
    load(rig, SERVICES)
    async with rig.service() as made:
        await admit(made, "db", db)
        await rig.until(other, db, passes=True)
        await rig.until(db, other, passes=True)
        gone = socket.inet_pton(socket.AF_INET6 if ":" in db else socket.AF_INET, other)

        with rig.host.space.call(TransactionSocket) as kernel:
            assert gone in policy_table.addresses(kernel, ("ports",))
            policy_table.set_withdrawn(kernel, [gone])

        # npc does not undo it, because it may not have heard of the deletion yet.
        assert await made.writer.keeper.check() == []
        assert made.gaps.count == 0
        for peer, is_open in ((web, True), (other, False)):
            assert await rig.passes(peer, db) is is_open
            assert await rig.passes(db, peer) is is_open


@pytest.mark.parametrize(
    ("db", "far"), [(DB, "203.0.113.9"), (DB6, "2001:db8::9"), (DB, HOST[0])], ids=str
)
async def test_isolated_pod_sends_nothing_out_by_playing_a_server(rig, db, far):
    await rig.put_pod("web", "web", web := WEB6 if ":" in db else WEB)
    await rig.put_policy("closed", CLOSED | {"policyTypes": ["Egress"]})
    async with rig.service() as made:
        await admit(made, "db", db)
        assert not arrives(rig, db, 80, far, 40000, "TCP")

        # npc has judged that segment when it has judged a later one.
        await eventually(lambda: arrives(rig, db, 80, web, 40000, "TCP"))

        assert not arrives(rig, db, 80, far, 40000, "TCP")
        if far not in HOST:
            await eventually(lambda: arrives(rig, far, 40000, db, 80, "TCP"))
            assert arrives(rig, db, 80, far, 40000, "TCP")


@pytest.mark.parametrize("length", [0, 20])
async def test_segment_behind_an_extension_header_is_answered(rig, length):
    """Otherwise the kernel would take npc for dead. It copies only the start of a packet."""
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    plain, size = first_packet(OTHER6, DB6, "TCP", 40000, 80, ACK), 8 * (length + 1)
    header = bytes([6, length]).ljust(size, b"\0")
    packet = plain[:4] + struct.pack("!HB", 20 + size, 60) + plain[7:40] + header + plain[40:]
    async with rig.service() as made:
        await admit(made, "db", DB6)
        await eventually(lambda: rig.host.arrives(plain) or made.drops.resets)

        assert not rig.host.arrives(packet.replace(struct.pack("!H", 40000), b"\xa0\0"))

        listing = "nft", "list set inet weave-npc lost-asked"
        await eventually(lambda: "elements" not in rig.host.space.run(*listing))


async def test_forbidden_segment_does_not_make_npc_connect_to_the_pod(rig):
    await rig.put_policy("closed", CLOSED | {"policyTypes": ["Ingress", "Egress"]})
    async with rig.service() as made:
        await admit(made, "db", DB)

        await eventually(lambda: arrives(rig, OTHER, 1000, DB, 3306, "TCP") or made.drops.resets)

        assert "dport=3306" not in rig.host.space.run("conntrack", "-L")
