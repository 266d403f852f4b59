"""A staged egress policy also reports the connections of a pod to its own node."""

from __future__ import annotations

import asyncio

import pytest

from tests.kernel.policies.rig import CLOSED, DB, HOST, Rig, admit
from weave_npc.core.verdicts.staging import Staging

pytestmark = pytest.mark.kernel


async def test_staged_policy_reports_a_connection_to_the_own_node(rig: Rig) -> None:
    await rig.put_policy("staged", CLOSED | {"policyTypes": ["Egress"]}, stage="true")
    async with rig.service(staging=Staging.COMMON) as made:
        await admit(made, "db", DB)
        told = asyncio.ensure_future(anext(made.drops.watch()))
        await asyncio.sleep(0)

        assert await rig.passes(DB, HOST[0])

        async with asyncio.timeout(10):
            blocked = await told
    assert blocked.is_staged
    assert f"-> node n1 ({HOST[0]}) port 80, egress denied" in str(blocked)
