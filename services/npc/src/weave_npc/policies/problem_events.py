"""Creates an Event at each policy that is not enforced as written."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable

from weave_npc.cluster.events import EventWriter, Notice
from weave_npc.core.cluster.world import World
from weave_npc.core.teller import is_teller
from weave_npc.policies.policies import Policies, Problem
from weave_policy.policy import REFUSED, PolicyRef

REASON = "WeavePolicyProblem"
# Where any node may be the only one to know, all nodes together make about ten requests a second.
LONGEST_WAIT_PER_NODE_S = 0.2


async def tell_problems(
    policies: Policies,
    world: World,
    events: EventWriter,
    node: str,
    knows_all_pods: Callable[[], bool],
    rng: random.Random,
) -> None:
    """Makes one Event for each change, until it is cancelled. Call it once all pods are known."""
    told: dict[PolicyRef, Problem] = {}
    later: dict[PolicyRef, None] = {}
    has_later = asyncio.Event()

    async def tell_slowly() -> None:
        while await has_later.wait():
            await asyncio.sleep(rng.uniform(0, len(world.nodes) * LONGEST_WAIT_PER_NODE_S))
            del later[ref := next(iter(later))]
            if not later:
                has_later.clear()
            if problem := policies.problems.get(ref):
                events.tell(_notice(problem))

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(tell_slowly())
        while True:
            # Only nodes with pods certainly have an agent.
            nodes = {pod.node for pod in world.pods.values()} | {node}
            listed, _ = policies.listed_problems()
            for ref, problem in listed.items():
                if told.get(ref) == problem:
                    continue
                if is_teller(node, nodes, str(ref)):
                    events.tell(_notice(problem))
                elif problem.texts[0].startswith(REFUSED) or (
                    problem.is_futile and not knows_all_pods()
                ):
                    later[ref] = None
                    has_later.set()
            told = listed
            await policies.problems_changed.wait()
            policies.problems_changed.clear()


def _notice(problem: Problem) -> Notice:
    text = "; ".join(problem.texts)
    return Notice(problem.about, REASON, text, occasion=text, api_version=problem.api_version)
