"""A change of policies ends running connections that it forbids."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from tests.kernel.policies.rig import CLOSED, DB, NETWORKING, OTHER, WEB, Rig, admit
from weave.npc.v1 import npc_pb2 as pb
from weave_npc.service.service import NpcService

pytestmark = pytest.mark.kernel


async def test_connection_that_began_while_the_table_was_damaged_ends(rig: Rig) -> None:
    await rig.put_policy("closed", CLOSED)
    async with rig.service() as made:
        await admit(made, "db", DB)
        rig.host.space.run("nft", "flush map inet weave-npc to4")
        # The service cannot repair it before this test lets the event loop run.
        assert rig.host.opens(WEB, DB, 80)
        assert rig.host.answers(DB, WEB, 80)

        await rig.until_answers(pass_on=False)
        await rig.api.delete(f"{NETWORKING}/namespaces/shop/networkpolicies/closed")
        await rig.until_answers(pass_on=True)


async def test_running_connection_ends_when_a_change_forbids_it(rig: Rig) -> None:
    """The other end keeps sending. Without the mark, its packets would
    open the connection again."""
    async with rig.service() as made:
        await admit(made, "db", DB)
        assert await asyncio.to_thread(rig.host.opens, WEB, DB, 80)
        assert await asyncio.to_thread(rig.host.answers, DB, WEB, 80)

        await rig.put_policy("closed", CLOSED)
        async with asyncio.timeout(10):
            while not made.cutter.cut:  # noqa: ASYNC110 - as a scrape of metrics
                await asyncio.sleep(0.01)

        assert not await asyncio.to_thread(rig.host.answers, DB, WEB, 80)
        assert not await asyncio.to_thread(rig.host.goes_on, WEB, DB, 80)
        await rig.api.delete(f"{NETWORKING}/namespaces/shop/networkpolicies/closed")
        await rig.until_answers(pass_on=True)


async def test_running_connection_is_judged_again_when_policies_changed_while_the_service_was_down(
    rig: Rig,
) -> None:
    async with rig.service() as made:
        await admit(made, "db", DB)
        assert await asyncio.to_thread(rig.host.opens, WEB, DB, 80)
        await rig.until_answers(pass_on=True)

    await rig.put_policy("closed", CLOSED)
    async with rig.service():
        await rig.until_answers(pass_on=False)

    await rig.api.delete(f"{NETWORKING}/namespaces/shop/networkpolicies/closed")
    async with rig.service():
        await rig.until_answers(pass_on=True)


async def test_dry_run_names_pairs_and_running_connections_that_would_be_denied(rig: Rig) -> None:
    async with rig.service() as made:
        await admit(made, "db", DB)
        assert await asyncio.to_thread(rig.host.opens, WEB, DB, 80)
        await made.writer.keeper.check()
        policy: dict[str, Any] = {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": {"name": "closed"},
            "spec": CLOSED,
        }
        request = pb.DryRunRequest(namespace="shop")
        request.documents.add(place="document 1", object=json.dumps(policy).encode())

        answer = await NpcService(made).DryRun(request, None)

        denied = (
            "ingress denied: NetworkPolicy shop/closed selects the destination, and no rule "
            "allows it"
        )
        assert list(answer.policies) == ["NetworkPolicy shop/closed: new"]
        assert (answer.denied_pairs, answer.allowed_pairs) == (2, 0)
        [difference] = answer.differences
        assert not difference.allowed
        assert difference.sources == "shop/other, shop/web, outside"
        assert difference.destinations == "shop/db"
        assert difference.traffic == "all traffic"
        assert list(difference.before) == ["ingress allowed: no policy decides"]
        assert list(difference.after) == [denied]
        # Without the connections that other tests tried to open.
        [running] = answer.connections
        assert running.text == "UDP shop/web (10.1.0.2) -> shop/db (10.1.0.1) port 80"
        assert (running.count, list(running.after)) == (1, [denied])
        assert answer.node == "n1"
        # The dry run has changed nothing.
        assert await rig.passes(OTHER, DB)

        await rig.put_policy("closed", CLOSED)
        await rig.until(OTHER, DB, passes=False)
        assert not (await NpcService(made).DryRun(request, None)).differences
        request.delete = True
        answer = await NpcService(made).DryRun(request, None)
        assert (answer.denied_pairs, answer.allowed_pairs) == (0, 2)


@pytest.mark.xfail(strict=True, reason="each node takes the other pod's datagram for an answer")
async def test_isolated_pods_of_two_nodes_exchange_no_datagrams(rig):
    far = "10.2.0.1"
    await rig.put_pod("far", "db", far, nodeName="n2")
    await rig.put_policy("closed", CLOSED)
    async with rig.service() as made:
        await admit(made, "db", DB)

        rig.host.opens(DB, far, 4000)
        await made.writer.keeper.check()

        assert not rig.host.opens(far, DB, 4000)
