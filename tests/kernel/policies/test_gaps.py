"""Policies hold when another program removes or replaces their table."""

import asyncio
import random
import re

import pytest
import uvloop

from tests.kernel.policies.rig import CLOSED, DB, FROM_WEB, HOST, NETWORKING, OTHER, WEB, admit
from tests.kernel.policy_host import first_packet, policy_host
from weave_netlink.listener import Listener
from weave_netlink.socket import NETLINK_NETFILTER
from weave_nftables.monitor import GROUPS, Monitor
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.kernel.table import PolicyTable
from weave_npc.table.fallback_file import FallbackFile
from weave_npc.table.writer import Writer
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

pytestmark = pytest.mark.kernel

DELETE = "delete table inet weave-npc"
SERVICE, SERVICE6, DB6, OTHER6 = "10.96.0.10", "fd96::10", "fd00::1", "fd00::3"
# As kube-proxy's: they turn conntrack on, and use no labels.
SERVICES = f"""table inet services {{
 chain before {{ type nat hook prerouting priority -100;
  ip daddr {SERVICE} udp dport 53 dnat ip to {DB}:80
  ip6 daddr {SERVICE6} udp dport 53 dnat ip6 to [{DB6}]:80
 }}
 chain after {{ type nat hook postrouting priority 100;
  ct status dnat meta l4proto udp snat ip to 192.0.2.1:5000
  ct status dnat meta l4proto udp snat ip6 to [2001:db8::1]:5000
 }}
}}
"""
ACK = 16


@pytest.fixture
def host():
    with policy_host(HOST) as made:
        yield made


def load(rig, text):
    path = rig.folder.with_name("rules.nft")
    path.write_text(text)
    rig.host.space.run("nft", "-f", str(path))


def arrives(rig, source, near, destination, port, protocol="UDP", flags=ACK):
    return rig.host.arrives(first_packet(source, destination, protocol, near, port, flags))


@pytest.mark.parametrize(
    "damage",
    [
        DELETE,
        "flush table inet weave-npc",
        "add table inet weave-npc { flags dormant; }",
        "flush map inet weave-npc to4",
        "insert rule inet weave-npc to-pods accept",
        "add chain inet weave-npc forward { policy drop; }",
        f"flush map inet weave-npc to4; add element inet weave-npc to4 {{ {DB} : accept }}",
    ],
)
async def test_damage_is_repaired_at_its_event_and_leaves_an_event(rig, damage):
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    async with rig.service() as made:
        await admit(made, "db", DB)

        load(rig, damage + "\n")

        event = await rig.event("WeavePolicyGap")
        assert not await rig.passes(OTHER, DB)
        assert await rig.passes(WEB, DB)
        assert await made.writer.keeper.check() == []
        assert made.gaps.count == 1
    assert (event["involvedObject"]["kind"], event["involvedObject"]["name"]) == ("Node", "n1")
    assert re.search(r"for \d+\.\d{3} s", event["message"])


@pytest.mark.parametrize("first", ["flush ruleset\n", ""])
async def test_saved_ruleset_loads_and_brings_no_former_policy_back(rig, first):
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    async with rig.service() as made:
        await admit(made, "db", DB)
        saved = rig.host.space.run("nft", "list", "ruleset")
        await rig.put_policy("closed", CLOSED)
        await rig.until(WEB, DB, passes=False)

        load(rig, first + saved)

        await eventually(lambda: made.writer.keeper.repairs)
        assert not await rig.passes(WEB, DB)
        assert await made.writer.keeper.check() == []


async def test_node_without_policies_has_no_gap(rig):
    async with rig.service() as made:
        await admit(made, "db", DB)

        load(rig, DELETE)

        await eventually(lambda: made.writer.keeper.repairs)
        assert made.gaps.count == 0


@pytest.mark.parametrize(
    ("client", "service", "pod", "masked"),
    [(OTHER, SERVICE, DB, "192.0.2.1"), (OTHER6, SERVICE6, DB6, "2001:db8::1")],
)
async def test_connection_from_before_the_table_is_cut_and_can_resume(
    rig, client, service, pod, masked
):
    load(rig, SERVICES)
    assert arrives(rig, client, 4000, service, 53)
    assert arrives(rig, pod, 80, masked, 5000)
    await rig.put_pod("db", "db", pod)
    await rig.put_policy("closed", CLOSED)

    async with rig.service() as made:
        await eventually(lambda: made.cutter.cut)

        assert not arrives(rig, pod, 80, masked, 5000)
        assert not arrives(rig, client, 4000, service, 53)
        await rig.api.delete(f"{NETWORKING}/namespaces/shop/networkpolicies/closed")
        await eventually(lambda: arrives(rig, client, 4000, service, 53))
    family = "ipv6" if ":" in pod else "ipv4"
    for kind in ("--src-nat", "--dst-nat"):
        listed = rig.host.space.run("conntrack", "-L", "-f", family, kind)
        assert f"src={pod} dst={masked} sport=80 dport=5000" in listed


@pytest.mark.parametrize("is_server_first", [False, True])
async def test_connection_from_before_conntrack_is_judged_as_it_began(rig, is_server_first):
    """The kernel takes the sender of the first packet that it sees for the client."""
    load(rig, SERVICES)
    for client in (WEB, OTHER):
        packets = [(client, 40000, DB, 80), (DB, 80, client, 40000)]
        for packet in reversed(packets) if is_server_first else packets:
            assert arrives(rig, *packet, "TCP")
    await rig.put_policy("closed", CLOSED | FROM_WEB | {"policyTypes": ["Ingress", "Egress"]})

    async with rig.service() as made:
        await eventually(lambda: made.cutter.cut)

        assert arrives(rig, WEB, 40000, DB, 80, "TCP")
        assert arrives(rig, DB, 80, WEB, 40000, "TCP")
        assert not arrives(rig, DB, 80, OTHER, 40000, "TCP")
        assert not arrives(rig, OTHER, 40000, DB, 80, "TCP")


@pytest.mark.parametrize("near", [20000, 40000])
@pytest.mark.parametrize("is_server_first", [False, True])
async def test_such_a_connection_is_reset_if_nothing_names_its_server(rig, near, is_server_first):
    load(rig, SERVICES)
    packets = [(OTHER, near, DB, 50051), (DB, 50051, OTHER, near)]
    for packet in reversed(packets) if is_server_first else packets:
        assert arrives(rig, *packet, "TCP")
    await rig.put_policy("closed", CLOSED)

    async with rig.service() as made:
        await eventually(lambda: not any(arrives(rig, *packet, "TCP") for packet in packets))

        await eventually(lambda: not arrives(rig, *packets[0], "TCP") and made.drops.resets)
        assert not any(arrives(rig, *packet, "TCP") for packet in packets)


async def test_counter_of_another_program_is_no_gap(rig):
    await rig.put_policy("closed", CLOSED)
    async with rig.service() as made:
        await admit(made, "db", DB)

        load(rig, "add counter inet weave-npc other")

        await eventually(lambda: made.writer.keeper.repairs)
        assert made.gaps.count == 0


async def test_late_answer_to_a_datagram_of_the_gap_opens_no_connection(rig, monkeypatch):
    """Without any table the kernel tracks nothing, so it would take the answer for a question."""
    monkeypatch.setattr("weave_npc.kernel.base.LATE_S", 600)
    await rig.put_policy("closed", CLOSED)
    async with rig.service() as made:
        await admit(made, "db", DB)
        load(rig, DELETE)
        assert arrives(rig, OTHER, 40000, DB, 80)
        await made.writer.keeper.check()

        arrives(rig, DB, 80, OTHER, 40000)

        assert not arrives(rig, OTHER, 40000, DB, 80)
        assert arrives(rig, DB, 40001, OTHER, 53)


def test_table_is_repaired_after_a_flood_of_other_events(host, tmp_path):
    """In the event loop of the service, which treats a socket with lost events in its own way."""

    async def flood_and_delete():
        table = host.space.call(PolicyTable)
        monitor = Monitor(host.space.call(lambda: Listener(NETLINK_NETFILTER, GROUPS, 1)))
        monitor.start()
        parts = lambda: table, FallbackFile(tmp_path), 3600, random.Random(1)
        writer = Writer(Enforcement(), monitor, *parts, lambda _: None)
        task = asyncio.create_task(writer.run())
        try:
            await writer.settled()
            for _ in range(20):
                host.space.run("nft", "add table ip other; delete table ip other")
            await writer.settled()
            await writer.keeper.check()

            host.space.run("nft", DELETE)

            await eventually(lambda: writer.keeper.repairs)
        finally:
            await cancel_until_done(task)
            await writer.close()
            monitor.close()

    uvloop.run(flood_and_delete())
