"""While npc cannot restore its table, protected pods get no new connections."""

import asyncio
import errno
import socket
import subprocess
from contextlib import asynccontextmanager
from itertools import cycle, takewhile

import pytest

from tests.kernel.policies.rig import CLOSED, DB, FROM_WEB, HOST, OTHER, WEB, admit
from tests.kernel.policies.test_gaps import DB6, DELETE, OTHER6, SERVICES, arrives, host, load
from tests.kernel.policy_host import first_packet
from weave_netlink.policy_table import FALLBACK_FILE, Fallback
from weave_nftables.monitor import Monitor
from weave_npc.kernel.table import PolicyTable
from weave_router.node.problems import Problems
from weave_router.reconcile.policy_fallback import PolicyFallback
from weave_runtime.testing.waiting import eventually

pytestmark = pytest.mark.kernel
__all__ = ["host"]

# A table of 0.2.0 has left this label on connections that are still open.
FORMER = "table inet weave-npc { chain labels { ct label set 97; }; }\n"
NO_EGRESS = CLOSED | {"policyTypes": ["Egress"]}


@asynccontextmanager
async def router(rig):
    """Gives the kinds of its problems."""
    problems, monitor = Problems(), rig.host.space.call(Monitor)
    monitor.start()
    task = asyncio.create_task(
        rig.host.space.call(lambda: PolicyFallback(rig.run_dir, problems, monitor)).run()
    )
    await asyncio.sleep(0)
    try:
        yield lambda: [each.kind for each in problems]
    finally:
        task.cancel()
        await asyncio.wait({task})
        monitor.close()


def delete_during(host, packets):
    with subprocess.Popen(host.space.command("nft", DELETE)) as deletion:
        for packet in takewhile(lambda _: deletion.poll() is None, cycle(packets)):
            host.wire.send(host.framed(packet))


def ruleset(rig):
    return rig.host.space.run("nft", "list", "ruleset")


@pytest.mark.parametrize(("db", "web", "other"), [(DB, WEB, OTHER), (DB6, "fd00::2", OTHER6)])
async def test_only_connections_from_before_the_gap_reach_a_protected_pod(rig, db, web, other):
    load(rig, SERVICES)
    await rig.put_pod("web", "web", web)
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    async with rig.service() as made:
        await admit(made, "db", db)
        assert arrives(rig, web, 4000, db, 80)
        assert arrives(rig, db, 80, web, 4000)
    load(rig, DELETE)
    assert arrives(rig, other, 4000, db, 80)
    assert arrives(rig, db, 80, other, 4000)

    async with router(rig) as problems:
        await eventually(lambda: problems() == ["policies-missing"])

        assert arrives(rig, web, 4000, db, 80)
        assert arrives(rig, db, 80, web, 4000)
        assert not arrives(rig, other, 4000, db, 80)
        assert not arrives(rig, db, 80, other, 4000)
        assert not arrives(rig, db, 80, other, 4001, "TCP")
        assert not await rig.passes(web, db)
        # No policy has restricted these.
        assert await rig.passes(other, web)
        assert arrives(rig, db, 40000, other, 53)
        assert arrives(rig, other, 53, db, 40000)

        async with rig.service() as made:
            event = await rig.event("WeavePolicyGap")
            await eventually(lambda: not problems() and made.cutter.cut)
            assert await rig.passes(web, db)
            assert not arrives(rig, other, 4000, db, 80)
    assert "for at most " in event["message"]


@pytest.mark.parametrize(("pod", "other"), [(DB, OTHER), (DB6, OTHER6)])
@pytest.mark.parametrize("side", ["to", "from"])
async def test_connection_that_passed_without_a_verdict_is_closed(rig, side, pod, other):
    """The kernel empties the maps of a deleted table some time before it removes the hooks."""
    load(rig, SERVICES)
    client, server = (other, pod) if side == "to" else (pod, other)
    await rig.put_policy("closed", CLOSED if side == "to" else NO_EGRESS)
    await rig.put_pod("other", "other")
    async with rig.service() as made:
        await admit(made, "db", pod)
        await admit(made, "other", other)
    load(rig, f"flush map inet weave-npc {side}4; flush map inet weave-npc {side}6")
    assert arrives(rig, client, 4000, server, 80)
    assert arrives(rig, server, 80, client, 4000)

    async with router(rig):
        load(rig, DELETE)
        await eventually(lambda: "fallback" in ruleset(rig))

    assert not arrives(rig, client, 4000, server, 80)
    assert not arrives(rig, server, 80, client, 4000)


@pytest.mark.parametrize(("db", "web", "other"), [(DB, WEB, OTHER), (DB6, "fd00::2", OTHER6)])
@pytest.mark.parametrize("first", ["flush ruleset\n", ""], ids=["replaced", "added"])
@pytest.mark.parametrize("kind", ["NetworkPolicy", "ClusterNetworkPolicy"])
async def test_connection_that_only_a_saved_copy_has_allowed_is_closed(
    rig, kind, first, db, web, other
):
    load(rig, SERVICES)
    await rig.put_pod("web", "web", web, nodeName="n2")
    await rig.put_pod("other", "web", other, nodeName="n2")
    await rig.allow_only_web(kind)
    async with rig.service() as made:
        await admit(made, "db", db)
        await rig.until(other, db, passes=True)
        saved = ruleset(rig)
        assert arrives(rig, web, 4000, db, 80)
        await rig.put_pod("other", "other", other, nodeName="n2")
        await rig.until(other, db, passes=False)
    load(rig, first + saved)
    for client in (web, other):
        assert arrives(rig, client, 4000, db, 80)
        assert arrives(rig, db, 80, client, 4000)

    async with router(rig):
        await eventually(lambda: "fallback" in ruleset(rig))

    for client, goes_on in ((web, True), (other, False)):
        assert arrives(rig, client, 4000, db, 80) is goes_on
        assert arrives(rig, db, 80, client, 4000) is goes_on


async def test_connections_that_began_during_the_deletion_are_closed(rig):
    load(rig, SERVICES)
    await rig.put_policy("closed", CLOSED)
    async with rig.service() as made:
        await admit(made, "db", DB)
    ports = range(40000, 60000)
    questions = [first_packet(OTHER, DB, "UDP", port, 80) for port in ports]

    delete_during(rig.host, questions)
    async with router(rig):
        await eventually(lambda: "fallback" in ruleset(rig))

    answers = (first_packet(DB, OTHER, "UDP", 80, port) for port in ports)
    assert rig.host.count_arriving(answers) == 0
    assert rig.host.count_arriving(questions) == 0


@pytest.mark.parametrize(
    "damage",
    [
        "flush ruleset\n{saved}",
        "{saved}",
        "flush table inet weave-npc",
        "flush chain inet weave-npc to-pods",
        "add table inet weave-npc {{ flags dormant; }}\n",
    ],
)
async def test_table_that_is_not_the_last_one_of_npc_counts_as_lost(rig, damage):
    async with router(rig):
        async with rig.service() as made:
            await admit(made, "db", DB)
            saved = ruleset(rig)
            await rig.put_policy("closed", CLOSED)
            await eventually((rig.run_dir / FALLBACK_FILE).exists)
        assert "fallback" not in ruleset(rig)

        load(rig, damage.format(saved=saved))

        await eventually(lambda: "fallback" in ruleset(rig))
    assert not await rig.passes(OTHER, DB)
    # The node reaches its pod: a drop would be an error.
    with rig.host.space.call(lambda: socket.socket(type=socket.SOCK_DGRAM)) as own:
        own.sendto(b"", (DB, 80))
    # A ruleset that is saved now loads, too.
    load(rig, "flush ruleset\n" + ruleset(rig))
    assert not await rig.passes(OTHER, DB)


@pytest.mark.parametrize("is_strict", [False, True])
async def test_egress_is_closed_as_far_as_policies_judge_it(rig, is_strict):
    await rig.put_policy("closed", NO_EGRESS)
    async with rig.service(strict_node_egress=is_strict) as made:
        await admit(made, "db", DB)

    async with router(rig):
        load(rig, DELETE)
        await eventually(lambda: "fallback" in ruleset(rig))

    assert not await rig.passes(DB, OTHER)
    assert await rig.passes(OTHER, DB)
    assert await rig.passes(DB, HOST[0]) is not is_strict


async def test_node_without_enforced_policies_has_no_fallback(rig):
    await rig.put_policy("closed", CLOSED)
    async with rig.service() as made:
        await admit(made, "db", DB)
        assert Fallback.read(rig.run_dir)

        await rig.put_policy("closed", CLOSED | {"podSelector": {"matchLabels": {"app": "none"}}})

        await eventually(lambda: Fallback.read(rig.run_dir) is None)


async def test_npc_closes_the_pods_itself_while_the_kernel_refuses_the_policies(rig, monkeypatch):
    def refuse(*_):
        raise OSError(errno.ENOMEM, "Cannot allocate memory")

    await rig.put_policy("closed", CLOSED | FROM_WEB)
    async with rig.service() as made:
        await admit(made, "db", DB)
        with monkeypatch.context() as short_of_memory:
            short_of_memory.setattr(PolicyTable, "replace", refuse)

            load(rig, DELETE)

            await rig.until(OTHER, DB, passes=False)
            assert "Cannot allocate memory" in made.not_ready()
        await rig.until(WEB, DB, passes=True)
        assert not await rig.passes(OTHER, DB)


async def test_allowed_connection_from_before_an_upgrade_goes_on(rig):
    load(rig, SERVICES + FORMER)
    for client in (WEB, OTHER):
        assert arrives(rig, client, 4000, DB, 80)
        assert arrives(rig, DB, 80, client, 4000)
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    async with rig.service() as made:
        await eventually(lambda: made.cutter.cut)

    async with router(rig):
        load(rig, DELETE)
        await eventually(lambda: "fallback" in ruleset(rig))

    assert arrives(rig, WEB, 4000, DB, 80)
    assert not arrives(rig, OTHER, 4000, DB, 80)


async def test_connections_of_a_pod_that_ran_before_its_policies_are_judged(rig):
    """During a migration, npc learns of a pod of the old network only from its status."""
    await rig.put_pod("db", "db")
    await rig.put_pod("web", "web", WEB, nodeName="n2")
    await rig.put_pod("other", "other", OTHER, nodeName="n2")
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    async with rig.service() as made:
        await eventually(lambda: not made.not_ready())
        for client in (WEB, OTHER):
            assert arrives(rig, client, 4000, DB, 80)
            assert arrives(rig, DB, 80, client, 4000)

        await rig.put_pod("db", "db", DB)

        await eventually(lambda: made.cutter.cut)
        assert not arrives(rig, OTHER, 4000, DB, 80)
    async with router(rig):
        load(rig, DELETE)
        await eventually(lambda: "fallback" in ruleset(rig))
    assert arrives(rig, WEB, 4000, DB, 80)
