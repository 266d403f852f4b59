"""All nodes refuse the same policies, and a refused policy opens nothing."""

from __future__ import annotations

from random import Random

import pytest

from services.npc.tests.core.clusters import apply, as_flow, events, random_cluster, random_flow
from services.npc.tests.core.oracle import Cluster
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.verdict import decide
from weave_policy import limits
from weave_policy.limits import Quotas, Weight
from weave_policy.network_policy import parse_network_policy
from weave_policy.policy import PolicyRef


def weight(name, size, namespace="t", created=""):
    return Weight.of(PolicyRef("NetworkPolicy", namespace, name), size, (created, 0))


@pytest.mark.parametrize("seed", range(3))
def test_refusals_do_not_depend_on_the_order_of_events(monkeypatch, seed):
    monkeypatch.setattr(limits, "NAMESPACE_POLICIES", 8)
    rng, quotas, present, told = Random(seed), Quotas(), {}, {}
    for _ in range(500):
        made = weight(f"p{rng.randrange(15)}", rng.choice((100, 1 << 20, 2 << 20, 3 << 20)))
        if rng.random() < 0.3:
            present.pop(made.ref, None)
            changed = quotas.remove(made.ref)
        else:
            present[made.ref] = made
            changed = quotas.put(made)
        told |= {ref: quotas.refusal(ref) for ref in changed}

        fitting = sorted(each for each in present.values() if each.size <= limits.POLICY_BYTES)[:8]
        while sum(each.size for each in fitting) > limits.NAMESPACE_BYTES:
            fitting.pop()
        assert {ref for ref in present if not told[ref]} == {each.ref for each in fitting}


def test_full_namespace_refuses_its_newest_policy_and_none_of_others():
    quotas, size = Quotas(), limits.POLICY_BYTES
    own = [weight(f"p{9 - day}", size, created=f"2027-01-0{day}") for day in range(1, 6)]
    others = [weight("p", size, "quiet"), *(weight(f"p{n}", size, "") for n in range(5))]

    for each in (*own, *others):
        quotas.put(each)

    assert [each for each in (*own, *others) if quotas.refusal(each.ref)] == [own[-1]]


def test_closed_policy_allows_nothing_that_the_written_one_forbids():
    rng, closed = Random(0), 0
    for _ in range(200):
        world, cluster = World(), random_cluster(rng)
        for kind, name, raw in events(rng, Cluster(), cluster):
            apply(world, kind, name, raw, Cluster())
        flows = [as_flow(*random_flow(rng, cluster)) for _ in range(10)]
        before = [decide(world, flow).allowed for flow in flows]

        for policy in [each for each in world.policies.values() if rng.random() < 0.3]:
            world.put_policy(policy.closed())

        for flow, was in zip(flows, before, strict=True):
            assert decide(world, flow).allowed <= was, f"{flow} in {cluster}"
            closed += decide(world, flow).allowed < was
    assert closed > 50


def test_policy_with_too_many_rules_is_refused():
    spec = {"podSelector": {}, "ingress": [{}] * (limits.POLICY_RULES + 1)}

    policy, [problem] = parse_network_policy(
        {"metadata": {"namespace": "t", "name": "p"}, "spec": spec}
    )

    assert (policy.ingress, policy.egress) == ((), None)
    assert problem.startswith("refused, because it has more than 10,000 rules")
