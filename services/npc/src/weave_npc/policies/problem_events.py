"""Creates an Event at each policy that is not enforced as written."""

from __future__ import annotations

from collections.abc import Callable

from weave_npc.cluster.events import EventWriter, Notice
from weave_npc.core.cluster.world import World
from weave_npc.core.policies.policy import PolicyRef
from weave_npc.core.teller import is_teller
from weave_npc.policies.policies import Policies, Problem

REASON = "WeavePolicyProblem"


async def tell_problems(
    policies: Policies,
    world: World,
    events: EventWriter,
    node: str,
    knows_all_pods: Callable[[], bool],
) -> None:
    """Makes one Event for each change, until it is cancelled. Call it once all pods are known."""
    told: dict[PolicyRef, Problem] = {}
    while True:
        # Only nodes with pods certainly have an agent.
        nodes = {pod.node for pod in world.pods.values()} | {node}
        for ref, problem in policies.problems.items():
            # If several nodes tell the same, the API server keeps one Event.
            is_own = problem.is_futile and not knows_all_pods()
            if told.get(ref) != problem and (is_own or is_teller(node, nodes, str(ref))):
                text = "; ".join(problem.texts)
                events.tell(
                    Notice(
                        problem.about, REASON, text, occasion=text, api_version=problem.api_version
                    )
                )
        told = dict(policies.problems)
        await policies.problems_changed.wait()
        policies.problems_changed.clear()
