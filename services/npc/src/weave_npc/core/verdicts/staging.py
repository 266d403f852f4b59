"""Policies that only report. They are evaluated for real connections and block none."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from weave_model.prefix import Prefix
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.verdict import Flow, Judgement, decide
from weave_policy.facts import Pod
from weave_policy.policy import ANNOTATION, Direction, Parsed, PolicyRef, Tier


class Staging(enum.Enum):
    """Which policies an annotation may turn into reports. That has the same
    effect as deleting them."""

    NONE = "false"
    # NetworkPolicies, and ClusterNetworkPolicies of the Baseline tier.
    COMMON = "true"
    # Those of the Admin tier, too.
    ADMIN = "admin"

    def allows(self, tier: Tier) -> bool:
        """Whether policies of a tier may be staged."""
        return self is Staging.ADMIN or (self is Staging.COMMON and tier is not Tier.ADMIN)


def settle(parsed: Parsed, asked: str, staging: Staging) -> Parsed:
    """The policy with its annotation; `asked` is the value. A refused one is a problem."""
    policy, problems = parsed
    if asked in ("", "false"):
        return parsed
    if asked != "true":
        problem = f"annotation {ANNOTATION}: {asked!r} is neither true nor false; it is enforced"
    elif not staging.allows(policy.tier):
        problem = f"annotation {ANNOTATION}: staging is not allowed for it; it is enforced"
    else:
        return Parsed(replace(policy, is_staged=True), problems)
    return Parsed(policy, (*problems, problem))


class Found(NamedTuple):
    """What would block a connection, and the staged policies that cause it."""

    judgement: Judgement
    policies: tuple[PolicyRef, ...]


def would_block(world: World, flow: Flow, local: Mapping[Prefix, Pod]) -> Found | None:
    """Whether the staged policies of these pods would block an allowed connection.

    They are asked together, as if all of them were enforced.
    """
    if not decide(world, flow).allowed:
        return None
    for judgement in decide(world, flow, local, staged=True).judgements:
        if not judgement.allowed:
            near = flow.source if judgement.direction is Direction.EGRESS else flow.destination
            staged = [
                policy.ref
                for policy in world.selecting(local[near].key, staged=True)
                if policy.is_staged and policy.rules(judgement.direction) is not None
            ]
            # A staged rule can also lead past an enforced one that allows the connection.
            named = tuple(ref for ref in staged if ref in judgement.policies)
            return Found(judgement, named or tuple(staged))
    return None
