"""Events become transactions; the table that they make must judge as the oracle does."""

from __future__ import annotations

from random import Random

import pytest

from services.npc.tests.core.clusters import (
    NODES,
    apply,
    as_flow,
    events,
    incomplete_cluster,
    random_cluster,
    random_flow,
)
from services.npc.tests.core.interpreter import carry_out, empty, passes
from services.npc.tests.core.oracle import Cluster, allows, is_denial
from tests.tiers import all_at_night
from weave_model.prefix import Prefix
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.enforcement.table import diff
from weave_policy.facts import Pod, PodKey
from weave_policy.network_policy import parse_network_policy

BATCHES = 10
CLUSTERS = 200
FLOWS = 10
CLUSTERS_PER_NODE = 5
NODE = NODES[0]
CLOSED = {"metadata": {"namespace": "shop", "name": "closed"}, "spec": {"podSelector": {}}}


@pytest.mark.slow
@pytest.mark.parametrize("batch", all_at_night(range(BATCHES), each_push=range(4)))
def test_table_after_random_changes_judges_as_the_oracle(batch: int) -> None:
    rng = Random(1000 + batch)
    enforcement, cluster, table = Enforcement(), Cluster(), empty()
    denied = 0
    for number in range(CLUSTERS):
        if number % CLUSTERS_PER_NODE == 0:
            enforcement, cluster, table = Enforcement(), Cluster(), empty()
        before, cluster = cluster, (incomplete_cluster if batch % 2 else random_cluster)(rng)
        for kind, name, raw in events(rng, before, cluster):
            if kind == "pods" and name in before.pods and before.pods[name]["node"] == NODE:
                enforcement.retire(PodKey(before.pods[name]["namespace"], name))
            apply(enforcement, kind, name, raw, before)
            if kind == "pods" and raw is not None and raw["node"] == NODE:
                key = PodKey(raw["namespace"], name)
                if rng.random() < 0.5:
                    enforcement.expect(key)
                    table = carry_out(table, enforcement.take_change())
                enforcement.admit(key, tuple(map(Prefix.parse, raw["ips"])))
            if rng.random() < 0.5:
                table = carry_out(table, enforcement.take_change())
        table = carry_out(table, enforcement.take_change())

        assert table == enforcement.table()
        assert not diff(table, enforcement.table())
        host = cluster.nodes[NODE]["ips"]
        for _ in range(FLOWS):
            source, destination, protocol, port = random_flow(rng, cluster)
            expected = allows(cluster, source, destination, protocol, port, NODE)
            allowed = passes(
                table,
                as_flow(source, destination, protocol, port),
                from_node=source in host,
                to_node=destination in host,
            )
            assert allowed is expected, f"{source} {destination} {protocol} {port} in {cluster}"
            denied += not expected

    assert CLUSTERS / 2 < denied < CLUSTERS * FLOWS - CLUSTERS


def test_start_of_an_expected_pod_changes_little() -> None:
    pod = Pod(PodKey("shop", "db"), node=NODE)
    enforcement = Enforcement()
    enforcement.put_pod(pod)
    enforcement.put_policy(parse_network_policy(CLOSED).policy)
    enforcement.expect(pod.key)
    before = enforcement.take_change()

    enforcement.admit(pod.key, (Prefix.parse("10.1.0.1"),))
    change = enforcement.take_change()
    enforcement.retire(pod.key)
    enforcement.remove_pod(pod.key)
    table = empty()
    for each in (before, change, enforcement.take_change()):
        table = carry_out(table, each)

    assert before.new_chains
    assert not before.new_elements
    assert change.new_chains.keys() == {"to-10.1.0.1", "from-10.1.0.1"}
    assert not enforcement.take_doubtful()
    assert table == empty()


def test_connections_are_judged_again_when_another_pod_gets_the_address() -> None:
    """The object of a pod can come after its start, and bring policies."""
    unknown, known = PodKey("(open)", "shop/db"), PodKey("shop", "db")
    address = Prefix.parse("10.1.0.1")
    enforcement = Enforcement()
    enforcement.put_policy(parse_network_policy(CLOSED).policy)
    enforcement.put_pod(Pod(unknown, node=NODE))
    enforcement.admit(unknown, (address,))
    enforcement.take_change()
    assert not enforcement.take_doubtful()

    enforcement.put_pod(Pod(known, node=NODE))
    enforcement.admit(known, (address,))
    enforcement.retire(unknown)
    enforcement.take_change()

    assert enforcement.take_doubtful() == {address}


def test_last_retired_pod_leaves_an_empty_table() -> None:
    rng = Random(1)
    enforcement, cluster = Enforcement(), random_cluster(rng)
    for kind, name, raw in events(rng, Cluster(), cluster):
        apply(enforcement, kind, name, raw, Cluster())
    keys = [PodKey(pod["namespace"], name) for name, pod in cluster.pods.items()]
    for key in keys:
        enforcement.admit(key, enforcement.world.pods[key].addresses)
    table = carry_out(empty(), enforcement.take_change())
    assert table.chains

    for key in keys:
        enforcement.retire(key)

    assert carry_out(table, enforcement.take_change()) == empty()


def test_local_pod_stays_isolated_while_its_object_is_gone() -> None:
    key, address = PodKey("shop", "db"), Prefix.parse("10.1.0.1")
    flow = as_flow("192.0.2.7", "10.1.0.1", "TCP", 80)
    enforcement = Enforcement()
    enforcement.put_policy(parse_network_policy(CLOSED).policy)
    enforcement.put_pod(Pod(key, node=NODE))
    enforcement.admit(key, (address,))
    table = carry_out(empty(), enforcement.take_change())

    enforcement.remove_pod(key)

    table = carry_out(table, enforcement.take_change())
    assert not passes(table, flow)
    enforcement.retire(key)
    assert passes(carry_out(table, enforcement.take_change()), flow)


def test_no_way_leads_from_the_policies_of_a_source_to_those_of_a_destination() -> None:
    """The kernel walks all ways with each new rule: their number must not multiply."""
    rng = Random(2)
    enforcement, cluster = Enforcement(), random_cluster(rng)
    for kind, name, raw in events(rng, Cluster(), cluster):
        apply(enforcement, kind, name, raw, Cluster())
    for name, pod in cluster.pods.items():
        key = PodKey(pod["namespace"], name)
        enforcement.admit(key, enforcement.world.pods[key].addresses)

    chains = carry_out(empty(), enforcement.take_change()).chains

    ways = {
        (name.partition("-")[0], rule.verdict.chain.partition("-")[0])
        for name, chain in chains.items()
        for rule in chain
        if rule.verdict.chain in chains
    }
    firsts = {("to", "ingress"), ("from", "egress")}
    assert firsts <= ways <= firsts | {("ingress", "ingress"), ("egress", "egress")}


def test_label_concerns_connections_when_a_policy_of_a_local_pod_asks_for_it() -> None:
    enforcement, client = Enforcement(), Prefix.parse("10.2.0.1")
    for name in ("local", "remote"):
        enforcement.put_pod(Pod(PodKey("shop", name), {"app": name}, node=NODE))
        peer = {"podSelector": {"matchLabels": {"role": f"client-of-{name}"}}}
        spec = {"podSelector": {"matchLabels": {"app": name}}, "ingress": [{"from": [peer]}]}
        raw = {"metadata": {"namespace": "shop", "name": name}, "spec": spec}
        enforcement.put_policy(parse_network_policy(raw).policy)
    enforcement.admit(PodKey("shop", "local"), (Prefix.parse("10.1.0.1"),))
    enforcement.put_pod(Pod(PodKey("shop", "client"), {}, (client,)))
    enforcement.take_change()
    enforcement.take_doubtful()

    doubtful = {}
    for role in ("client-of-remote", "client-of-local", ""):
        enforcement.put_pod(Pod(PodKey("shop", "client"), {"role": role}, (client,)))
        enforcement.take_change()
        doubtful[role] = enforcement.take_doubtful()

    assert doubtful == {"client-of-remote": set(), "client-of-local": {client}, "": {client}}


def test_pod_ranges_change_nothing_without_deny_rules() -> None:
    rng = Random(3)
    for _ in range(50):
        cluster, tables = incomplete_cluster(rng), []
        for policy in cluster.cluster_policies.values():
            for direction in policy["spec"].keys() & {"ingress", "egress"}:
                rules = policy["spec"][direction]
                rules[:] = [rule for rule in rules if not is_denial(rule)]
        for left_out in ("", "spaces"):
            enforcement = Enforcement()
            for kind, name, raw in events(rng, Cluster(), cluster):
                if kind != left_out:
                    apply(enforcement, kind, name, raw, Cluster())
            for key, pod in list(enforcement.world.pods.items()):
                enforcement.admit(key, pod.addresses)
            tables.append(carry_out(empty(), enforcement.take_change()))

        assert tables[0] == tables[1]
