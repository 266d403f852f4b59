"""npc reports blocked connections, staged policies, and policies that it does not understand."""

from __future__ import annotations

import asyncio

import pytest

from tests.kernel.policies.rig import CLOSED, DB, FROM_WEB, OTHER, WEB, Rig, admit
from weave.npc.v1 import npc_pb2 as pb
from weave_npc.core.verdicts.staging import Staging
from weave_npc.metrics import PolicyCollector
from weave_npc.service.service import NpcService
from weave_runtime.testing.waiting import eventually

pytestmark = pytest.mark.kernel


async def test_blocked_connection_is_reported_once_with_its_reason(rig: Rig) -> None:
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    async with rig.service() as made:
        await admit(made, "db", DB)
        await made.drops.blocked.is_counting.wait()
        told = asyncio.ensure_future(anext(made.drops.watch()))
        await asyncio.sleep(0)

        for _ in range(3):
            assert not await rig.passes(OTHER, DB)

        async with asyncio.timeout(10):
            blocked = await told
        assert str(blocked) == (
            "TCP shop/other (10.1.0.3) -> shop/db (10.1.0.1) port 80, ingress denied: "
            "NetworkPolicy shop/closed selects the destination, and no rule allows it; "
            "nearest: rule 1 of NetworkPolicy shop/closed: it wants app=web, "
            "shop/other has app=other"
        )
        await eventually(lambda: made.drops.blocked.counts.total() == 3)
        await made.writer.keeper.check()
        families = {metric.name: metric for metric in PolicyCollector(made).collect()}
        [sample] = [s for s in families["weavenpc_blocked_connections"].samples if s.value]
        assert (sample.value, sample.labels) == (3, {"protocol": "tcp", "direction": "ingress"})
        pairs = families["weavenpc_namespaces_blocked_connections"].samples
        [sample] = [s for s in pairs if s.value]
        assert (sample.value, sample.labels) == (3, {"source": "shop", "destination": "shop"})
        [sample] = families["weavenpc_allowed_connections"].samples
        assert sample.labels == {"policy": "NetworkPolicy shop/closed"}


async def test_unsupported_policy_gets_one_event(rig: Rig) -> None:
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    await rig.put_policy("odd", {**CLOSED, "ingress": [{"from": [{"laterPeer": {}}]}]})
    async with rig.service() as made:
        await admit(made, "db", DB)
        event = await rig.event("WeavePolicyProblem")

        assert event["type"] == "Warning"
        assert event["involvedObject"]["name"] == "odd"
        assert event["involvedObject"]["namespace"] == event["metadata"]["namespace"] == "shop"
        assert "unknown peer with the fields ['laterPeer']" in event["message"]
        # The other policy still applies.
        assert await rig.passes(WEB, DB)
        assert not await rig.passes(OTHER, DB)
        status = await NpcService(made).GetStatus(pb.GetStatusRequest(), None)
        assert [each.policy for each in status.problems] == ["NetworkPolicy shop/odd"]
    # Start again, as on another node or after a restart.
    async with rig.service() as made:
        await admit(made, "db", DB)
        async with asyncio.timeout(10):
            while sum("POST" in each for each in rig.api.requests) < 2:  # noqa: ASYNC110 - requests
                await asyncio.sleep(0.01)
        assert len(rig.events()) == 1


async def test_staged_policy_reports_connections_without_blocking_them(rig: Rig) -> None:
    await rig.put_policy("staged", CLOSED | FROM_WEB, stage="true")
    async with rig.service(staging=Staging.COMMON) as made:
        await admit(made, "db", DB)
        told = asyncio.ensure_future(anext(made.drops.watch()))
        await asyncio.sleep(0)

        assert await rig.passes(WEB, DB)
        for _ in range(3):
            assert await rig.passes(OTHER, DB)

        async with asyncio.timeout(10):
            blocked = await told
        assert blocked.is_staged
        assert str(blocked).startswith(
            "TCP shop/other (10.1.0.3) -> shop/db (10.1.0.1) port 80, ingress denied: "
            "NetworkPolicy shop/staged selects the destination, and no rule allows it; nearest: "
        )
        listed = await NpcService(made).ListDrops(pb.ListDropsRequest(), None)
        [staged] = listed.staged
        assert (staged.policy, staged.connections) == ("NetworkPolicy shop/staged", 1)
        assert len(listed.latest) == 1
        families = {metric.name: metric for metric in PolicyCollector(made).collect()}
        [sample] = families["weavenpc_staged_blocked_connections"].samples
        assert (sample.value, sample.labels) == (1, {"policy": "NetworkPolicy shop/staged"})
        assert not made.drops.blocked.counts
        event = await rig.event("WeavePolicyWouldBlock")
        assert event["type"] == "Normal"
        assert event["involvedObject"]["name"] == "staged"
        assert "node n1: 1 new connections would be blocked" in event["message"]

        # Without the annotation it is enforced, and with it again no more.
        await rig.put_policy("staged", CLOSED | FROM_WEB)
        await rig.until(OTHER, DB, passes=False)
        await rig.put_policy("staged", CLOSED | FROM_WEB, stage="true")
        await rig.until(OTHER, DB, passes=True)


async def test_staged_policy_is_enforced_where_staging_is_not_allowed(rig: Rig) -> None:
    await rig.put_policy("staged", CLOSED | FROM_WEB, stage="true")
    async with rig.service() as made:
        await admit(made, "db", DB)

        assert not await rig.passes(OTHER, DB)
        event = await rig.event("WeavePolicyProblem")
        assert "staging is not allowed for it; it is enforced" in event["message"]
