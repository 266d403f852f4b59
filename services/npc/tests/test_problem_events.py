"""With the mesh, any node may be the only one that knows a pod with hostNetwork."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path

import pytest

from weave_kubernetes.testing.api_server import FakeApiServer
from weave_npc.cluster.events import EventWriter
from weave_npc.cluster.objects import FoundPolicy, PolicyObject
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.teller import is_teller
from weave_npc.core.verdicts.staging import Staging
from weave_npc.policies import problem_events
from weave_npc.policies.policies import Policies
from weave_policy.facts import Node, Pod, PodKey
from weave_policy.network_policy import parse_network_policy
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

NODES = [f"n{number}" for number in range(50)]


@pytest.mark.parametrize(
    ("knows_all", "wait_s", "is_told"), [(False, 0, True), (False, 1e6, False), (True, 0, False)]
)
async def test_node_that_is_no_teller_tells_slowly_what_others_may_not_know(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, knows_all: bool, wait_s: float, is_told: bool
) -> None:
    monkeypatch.setattr(problem_events, "LONGEST_WAIT_PER_NODE_S", wait_s)
    enforcement = Enforcement()
    world, policies = enforcement.world, Policies(enforcement, Staging.NONE)
    for name in NODES:
        world.put_node(Node(name))
        world.put_pod(Pod(PodKey("shop", name, name), node=name))
    parsed = parse_network_policy({"metadata": {"namespace": "shop", "name": "p"}, "spec": {}})
    ref = parsed.policy.ref
    policies.put(FoundPolicy(parsed, PolicyObject(ref), ""))
    policies.put_futile({ref: ("it cannot work",)})
    node = next(each for each in NODES if not is_teller(each, NODES, str(ref)))

    async with FakeApiServer(tmp_path).running() as server:
        events = EventWriter(server.client(), node)
        telling = problem_events.tell_problems(
            policies, world, events, node, lambda: knows_all, random.Random(1)
        )
        tasks = [asyncio.create_task(each) for each in (events.run(), telling)]
        await (eventually(lambda: server.objects) if is_told else asyncio.sleep(0.2))
        for task in tasks:
            await cancel_until_done(task)

    assert [each["message"] for each in server.objects.values()] == ["it cannot work"] * is_told
