"""Random clusters and events: the product and the oracle must agree on every connection."""

from __future__ import annotations

from random import Random

import pytest

from services.npc.tests.core.clusters import (
    UNKNOWN,
    apply,
    as_flow,
    events,
    incomplete_cluster,
    pod_facts,
    random_cluster,
    random_flow,
)
from services.npc.tests.core.oracle import Cluster, allows
from tests.tiers import all_at_night
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.verdict import Reason, decide

BATCHES = 20
CLUSTERS = 500
FLOWS = 10
# The objects of one cluster become those of the next, so that each kind of change occurs.
CLUSTERS_PER_WORLD = 5


@pytest.mark.slow
@pytest.mark.parametrize("batch", all_at_night(range(BATCHES), each_push=range(4)))
def test_decide_agrees_with_the_oracle(batch: int) -> None:
    rng, world, cluster = Random(batch), World(), Cluster()
    denied = 0
    for number in range(CLUSTERS):
        if number % CLUSTERS_PER_WORLD == 0:
            world, cluster = World(), Cluster()
        before, cluster = cluster, (incomplete_cluster if batch % 2 else random_cluster)(rng)
        for kind, name, raw in events(rng, before, cluster):
            apply(world, kind, name, raw, before)
        for _ in range(FLOWS if cluster.pods else 0):
            flow = random_flow(rng, cluster)
            expected = allows(cluster, *flow)
            decision = decide(world, as_flow(*flow))
            assert decision.allowed is expected, f"{flow} in {cluster}: {decision}"
            denied += not expected

    assert CLUSTERS < denied < CLUSTERS * FLOWS - CLUSTERS


@pytest.mark.slow
def test_unknown_pod_passes_no_deny_rule_that_stops_it_once_it_is_known() -> None:
    rng, stopped = Random(0), 0
    for _ in range(CLUSTERS):
        world, cluster = World(), incomplete_cluster(rng)
        for kind, name, raw in events(rng, Cluster(), cluster):
            apply(world, kind, name, raw, Cluster())
        new = rng.choice(list(random_cluster(rng).pods.values())) | {"ips": UNKNOWN}
        flows = [as_flow(*random_flow(rng, cluster)) for _ in range(3 * FLOWS)]
        running = {address: pod for pod in world.pods.values() for address in pod.addresses}
        passed = [flow for flow in flows if decide(world, flow, running).allowed]

        world.put_pod(pod_facts("new", new))

        for flow in flows:
            judgements = decide(world, flow, running).judgements
            if any(each.reason is Reason.RULE and not each.allowed for each in judgements):
                assert flow not in passed, f"{flow} of {new} in {cluster}"
                stopped += 1

    assert stopped > CLUSTERS
