"""Random clusters and events: the product and the oracle must agree on every connection."""

from __future__ import annotations

from random import Random

import pytest

from services.npc.tests.core.clusters import apply, as_flow, events, random_cluster, random_flow
from services.npc.tests.core.oracle import Cluster, allows
from tests.tiers import all_at_night
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.verdict import decide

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
        before, cluster = cluster, random_cluster(rng)
        for kind, name, raw in events(rng, before, cluster):
            apply(world, kind, name, raw, before)
        for _ in range(FLOWS if cluster.pods else 0):
            flow = random_flow(rng, cluster)
            expected = allows(cluster, *flow)
            decision = decide(world, as_flow(*flow))
            assert decision.allowed is expected, f"{flow} in {cluster}: {decision}"
            denied += not expected

    assert CLUSTERS < denied < CLUSTERS * FLOWS - CLUSTERS
