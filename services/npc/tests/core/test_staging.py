"""Staged policies: which may be, and what they would block."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from services.npc.tests.core.clusters import apply, as_flow, events, random_cluster, random_flow
from services.npc.tests.core.interpreter import carry_out, empty, passes
from services.npc.tests.core.oracle import Cluster, allows
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.verdicts.staging import Staging, settle, would_block
from weave_policy.policy import Parsed, PodGroup, Policy, PolicyRef, Tier
from weave_policy.selector import EVERYTHING

CLUSTERS = 300
FLOWS = 10


def policy(tier: Tier) -> Parsed:
    ref = PolicyRef("Policy", "", "all")
    return Parsed(Policy(ref, tier, PodGroup(EVERYTHING, EVERYTHING)))


@pytest.mark.parametrize(
    ("staging", "tiers"),
    [
        (Staging.NONE, []),
        (Staging.COMMON, [Tier.NETWORK_POLICY, Tier.BASELINE]),
        (Staging.ADMIN, list(Tier)),
    ],
)
def test_annotation_stages_only_policies_of_allowed_tiers(
    staging: Staging, tiers: list[Tier]
) -> None:
    settled = {tier: settle(policy(tier), "true", staging) for tier in Tier}

    assert [tier for tier, each in settled.items() if each.policy.is_staged] == tiers
    assert [tier for tier, each in settled.items() if not each.problems] == tiers


@pytest.mark.parametrize(("asked", "problems"), [("", 0), ("false", 0), ("yes", 1), ("True", 1)])
def test_policy_with_any_other_annotation_is_enforced(asked: str, problems: int) -> None:
    settled = settle(policy(Tier.BASELINE), asked, Staging.ADMIN)

    assert not settled.policy.is_staged
    assert len(settled.problems) == problems


def test_staged_policies_only_report_connections_that_they_would_block() -> None:
    """The oracle judges the cluster with and without the staged policies."""
    rng, found = Random(3), 0
    for _ in range(CLUSTERS):
        cluster = random_cluster(rng)
        enforced = Cluster(cluster.pods, cluster.namespaces, cluster.nodes)
        staged: set[str] = set()
        for kind in ("policies", "cluster_policies"):
            for name, raw in getattr(cluster, kind).items():
                if rng.random() < 0.5:
                    staged.add(name)
                else:
                    getattr(enforced, kind)[name] = raw
        enforcement = Enforcement()
        for kind, name, each in events(rng, Cluster(), cluster):
            apply(enforcement, kind, name, each, Cluster())
        world = enforcement.world
        for known in list(world.policies.values()):
            enforcement.put_policy(replace(known, is_staged=known.ref.name in staged))
        for key, pod in list(world.pods.items()):
            enforcement.admit(key, pod.addresses)
        table = carry_out(empty(), enforcement.take_change())
        hosts = {ip for node in cluster.nodes.values() for ip in node["ips"]}

        for _ in range(FLOWS):
            flow = random_flow(rng, cluster)
            is_allowed = allows(enforced, *flow)
            answer = would_block(world, as_flow(*flow), enforcement.local_pods())
            assert (answer is not None) is (is_allowed and not allows(cluster, *flow))
            if answer is not None:
                assert {ref.name for ref in answer.policies} <= staged
                found += 1
            if not {flow[0], flow[1]} & hosts:
                assert passes(table, as_flow(*flow)) is is_allowed

    assert found > CLUSTERS / 10
