"""A policy costs what it weighs, and one that costs too much fails alone."""

from __future__ import annotations

import cProfile
import json
import pstats
from random import Random

import pytest

from services.npc.tests.core.clusters import as_flow, pod_facts
from services.npc.tests.core.interpreter import carry_out, empty, passes
from services.npc.tests.core.oracle import Cluster, allows
from tests import large_policies as large
from weave_model.prefix import Family, Prefix
from weave_npc.core.enforcement import budget
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.verdicts.verdict import decide
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.facts import NamedPort, Namespace, Node, Pod, PodKey, Protocol
from weave_policy.network_policy import parse_network_policy
from weave_policy.policy import Networks

PODS, LOCAL = 200, 4
LINEAR = (
    large.blocks,
    large.peers_with_ranges,
    large.wide_selectors,
    large.small_policies,
    large.small_policies_of_each_app,
    large.selectors_with_named_ports,
    large.exceptions,
    large.blocks_with_exceptions,
    large.rule_for_each_selector,
    large.port_for_each_selector,
    large.list_for_each_port,
    large.wide_subjects,
    large.mixture,
)
ALLOWED = as_flow("10.1.0.2", "10.1.0.1", "TCP", 443)
SMALL = {"podSelector": {}, "ingress": [{"ports": [{"port": ALLOWED.port}]}]}


class Tenant:
    """A node with some pods of one namespace, and the same objects for the oracle."""

    def __init__(self, pods=PODS):
        self.enforcement, self.cluster, self.table = Enforcement(), Cluster(), empty()
        self.cluster.namespaces["t"] = {"labels": {"tenant": "true"}}
        self.cluster.nodes["n1"] = {"labels": {}, "ips": []}
        self.enforcement.put_namespace(Namespace("t", {"tenant": "true"}))
        self.enforcement.put_node(Node("n1"))
        self.add_pods(range(pods))

    def add_pods(self, numbers):
        for number in numbers:
            raw = self.cluster.pods[f"p{number}"] = {
                "namespace": "t",
                "labels": large.labels(number),
                "ips": [f"10.1.{number // 250}.{number % 250 + 1}", f"fd00::{number + 1:x}"],
                "node": "n1" if number < LOCAL else "n2",
                "ports": [{"name": "port-0", "protocol": "TCP", "containerPort": large.PORT}],
            }
            self.enforcement.put_pod(pod := pod_facts(f"p{number}", raw))
            if number < LOCAL:
                self.enforcement.admit(pod.key, pod.addresses)
        self.write()

    def put(self, specs, prefix="large"):
        refs = []
        for number, spec in enumerate(specs):
            is_cluster = "tier" in spec
            raw = {"metadata": {"namespace": "t", "name": f"{prefix}-{number}"}, "spec": spec}
            listed = self.cluster.cluster_policies if is_cluster else self.cluster.policies
            listed[raw["metadata"]["name"]] = raw
            policy = (parse_cluster_policy if is_cluster else parse_network_policy)(raw).policy
            self.enforcement.put_policy(policy)
            refs.append(policy.ref)
        self.write()
        return refs

    def write(self):
        self.table = carry_out(self.table, self.enforcement.take_change())
        assert self.table == self.enforcement.table()

    def objects(self):
        """The rules and elements in the kernel."""
        rules = sum(map(len, self.table.chains.values()))
        return rules + sum(len(each.elements) for each in self.table.sets.values())

    def refused(self):
        policies = self.enforcement.world.policies
        return {ref for ref in policies if self.enforcement.refusals.problem(ref)}

    def allows(self, flow):
        allowed = passes(self.table, flow)
        assert (
            decide(self.enforcement.world, flow, self.enforcement.local_pods()).allowed is allowed
        )
        return allowed


def entries(specs):
    """The rules, peers, exceptions and ports, with their parts."""
    text = json.dumps(specs)
    return text.count("{") + text.count("/")


def some_flow(rng, cluster, size):
    family = rng.randrange(2)
    near = cluster.pods[f"p{rng.randrange(LOCAL)}"]["ips"][family]
    outside = f"100.64.0.{rng.randrange(256)}", f"2001:db8::{rng.randrange(size):x}:1"
    far = rng.choice([outside[family], rng.choice(list(cluster.pods.values()))["ips"][family]])
    port = rng.choice([large.PORT, large.FIRST_PORT + rng.randrange(size)])
    return *rng.sample([near, far], 2), rng.choice(["TCP", "TCP", "UDP"]), port


@pytest.mark.parametrize("shape", LINEAR, ids=lambda each: each.__name__)
def test_table_grows_with_the_sum_of_peers_and_ports_and_judges_as_the_oracle(shape):
    rng, tenant = Random(shape.__name__), Tenant()
    before, specs = tenant.objects(), shape(200, rng)

    tenant.put(specs)

    assert not tenant.refused()
    # Some sets have all pods, in both families. The mixture has one for each of its rules.
    of_all_pods = 2 * (18 if shape is large.mixture else 3)
    assert tenant.objects() - before <= 2 * entries(specs) + of_all_pods * PODS
    assert len(tenant.table.sets) <= 100 or shape is large.list_for_each_port
    for flow in (some_flow(rng, tenant.cluster, 200) for _ in range(25)):
        assert tenant.allows(as_flow(*flow)) is allows(tenant.cluster, *flow, "n1"), flow


def test_rules_for_unknown_pods_grow_with_the_number_of_pass_rules():
    tenant, specs = Tenant(), large.cluster_passes(4, Random(0))
    tenant.enforcement.put_pod_space(Networks((Prefix.parse("10.1.0.0/16"),)))

    tenant.put(specs)

    assert sum(map(len, tenant.table.chains.values())) <= 10 * 25 * len(specs)


def test_blocks_of_a_rule_share_one_set():
    tenant = Tenant()

    tenant.put(large.blocks(100, None))

    assert [len(v.elements) for k, v in tenant.table.sets.items() if "blocks" in k] == [100]


def test_policy_that_selects_no_local_pod_changes_nothing_in_the_kernel():
    tenant = Tenant()
    before, [spec] = tenant.table, large.set_for_each_selector(2000, None)

    tenant.put([spec | {"podSelector": {"matchLabels": {"pod": f"pod-{LOCAL}"}}}])

    assert tenant.table == before
    assert not tenant.refused()


@pytest.mark.parametrize("name", ["early", "large-500a", "more"])
@pytest.mark.parametrize(
    ("shape", "most"), [(large.small_policies, 200), (large.wide_subjects, 1000)]
)
def test_one_more_policy_rewrites_few_of_the_others(shape, most, name):
    tenant = Tenant()
    tenant.put(shape(1000, None))

    raw = {"metadata": {"namespace": "t", "name": name}, "spec": SMALL}
    tenant.enforcement.put_policy(parse_network_policy(raw).policy)

    assert sum(map(len, tenant.enforcement.take_change().new_chains.values())) < most


def test_pods_with_many_policies_share_the_jumps_that_they_have_in_common():
    tenant = Tenant()

    tenant.put(large.wide_subjects(1000, None))

    assert sum(map(len, tenant.table.chains.values())) < 3 * 1000


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="pods of other namespaces wait for each rewrite"
)
def test_label_that_goes_and_comes_back_does_not_write_its_policies_again():
    tenant = Tenant(LOCAL)
    [spec] = large.port_for_each_selector(500, None)
    tenant.put([spec | {"podSelector": {"matchLabels": {"pod": "pod-0"}}}])
    raw = tenant.cluster.pods["p0"]
    tenant.enforcement.put_pod(pod_facts("p0", raw | {"labels": {}}))
    tenant.write()

    tenant.enforcement.put_pod(pod_facts("p0", raw))

    assert sum(map(len, tenant.enforcement.take_change().new_chains.values())) < 200


def test_budget_counts_shared_jumps_for_each_pod(monkeypatch):
    """Otherwise only the rules of another namespace would cause the check that refuses."""
    monkeypatch.setattr(budget, "RULES", 8000)
    tenant = Tenant()

    tenant.put([*large.wide_subjects(900, None), *large.port_for_each_selector(2000, None)])

    assert tenant.refused()


@pytest.mark.parametrize(
    ("shape", "limit", "words"),
    [
        (large.set_for_each_selector, "ELEMENTS", "too many addresses and ports"),
        (large.list_for_each_port, "LISTS", "too many lists"),
        (large.port_for_each_selector, "RULES", "too many rules"),
    ],
)
def test_policy_above_the_budget_fails_alone_and_opens_nothing(monkeypatch, shape, limit, words):
    monkeypatch.setattr(budget, limit, 50)
    tenant = Tenant()

    [heavy] = tenant.put(shape(100, None))
    is_closed = not tenant.allows(ALLOWED)
    tenant.put([SMALL], "small")

    assert is_closed
    assert tenant.allows(ALLOWED)
    assert not tenant.allows(as_flow("10.1.0.2", "10.1.0.1", "TCP", large.FIRST_PORT))
    assert tenant.refused() == {heavy}
    assert words in tenant.enforcement.refusals.problem(heavy)


def test_refused_policy_takes_effect_when_another_one_goes(monkeypatch):
    monkeypatch.setattr(budget, "RULES", 150)
    tenant = Tenant()
    [first], [second] = (
        tenant.put(large.port_for_each_selector(n, None), f"of-{n}") for n in (40, 50)
    )
    flow = as_flow("10.1.0.2", "10.1.0.1", "TCP", large.FIRST_PORT + 45)
    assert (tenant.refused(), tenant.allows(flow)) == ({second}, False)

    tenant.enforcement.remove_policy(first)
    tenant.write()

    assert (tenant.refused(), tenant.allows(flow)) == (set(), True)


@pytest.mark.slow
def test_policy_is_refused_when_new_pods_make_its_sets_too_large(monkeypatch):
    monkeypatch.setattr(budget, "ELEMENTS", 10_000)
    tenant = Tenant(LOCAL)
    [heavy] = tenant.put(large.set_for_each_selector(100, None))
    assert not tenant.refused()

    tenant.add_pods(range(LOCAL, PODS))

    assert tenant.refused() == {heavy}


def test_refusal_ends_with_the_last_local_pod(monkeypatch):
    monkeypatch.setattr(budget, "RULES", 50)
    tenant = Tenant()
    tenant.put(large.port_for_each_selector(100, None))

    for number in range(LOCAL):
        tenant.enforcement.retire(PodKey("t", f"p{number}"))
    tenant.write()

    assert not tenant.refused()
    assert tenant.table == empty()


@pytest.mark.parametrize("order", [("x", "y"), ("y", "x")])
def test_address_of_two_pods_matches_if_one_of_them_does(order):
    """The old pod of an address may still be known."""
    tenant = Tenant(LOCAL)
    but_x = {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["x"]}]}
    tenant.put([{"podSelector": {}, "ingress": [{"from": [{"podSelector": but_x}]}]}])
    flow, found = as_flow("10.2.0.1", "10.1.0.1", "TCP", 80), []

    for app in order:
        raw = {"namespace": "t", "labels": {"app": app}, "ips": ["10.2.0.1"], "node": "n2"}
        tenant.enforcement.put_pod(pod_facts(app, raw | {"ports": []}))
        tenant.write()
        found.append(tenant.allows(flow))
    tenant.enforcement.remove_pod(PodKey("t", "y"))
    tenant.write()

    assert [*found, tenant.allows(flow)] == [order[0] == "y", True, False]


def named_egress(names):
    rules = [{"ports": [{"port": name}]} for name in names]
    return {"podSelector": {}, "policyTypes": ["Egress"], "egress": rules}


def test_ports_with_other_names_count_for_no_policy(monkeypatch):
    monkeypatch.setattr(budget, "ELEMENTS", 100)
    tenant = Tenant(LOCAL)
    ports = tuple(NamedPort(f"p{number}", Protocol.TCP, number + 1) for number in range(1000))
    tenant.enforcement.put_pod(Pod(PodKey("other", "p"), {}, (Prefix.parse("10.2.0.1"),), ports))

    tenant.put([named_egress(["dns", "p7"])])

    assert not tenant.refused()
    assert tenant.allows(as_flow("10.1.0.1", "10.2.0.1", "TCP", 8))


def long_subject(size):
    wanted = [{"key": f"k{number}", "operator": "DoesNotExist"} for number in range(size)]
    rules = [{"ports": [{"port": f"p{number}"}]} for number in range(size)]
    Tenant(LOCAL).put([{"podSelector": {"matchExpressions": wanted}, "ingress": rules}])


def pod_with_many_ports(size):
    tenant, names = Tenant(LOCAL), [f"p{number}" for number in range(size)]
    ports = tuple(NamedPort(name, Protocol.TCP, 80) for name in names)
    tenant.put([named_egress(names)])
    tenant.enforcement.put_pod(Pod(PodKey("other", "p"), {}, (Prefix.parse("10.2.0.1"),), ports))
    tenant.put([named_egress(names) | {"podSelector": {"matchLabels": {"pod": "pod-0"}}}], "later")


def blocks_around_many_nodes(size):
    tenant = Tenant(LOCAL)
    for number in range(size):
        own, overlay = (
            Prefix.host(Family.IPV4, first + 4 * number) for first in (1 << 24, 2 << 24)
        )
        tenant.enforcement.put_node(Node(f"node-{number}", addresses=(own,), overlay=(overlay,)))
    blocks = (
        {"cidr": "2.0.0.0/8", "except": [f"2.1.{n // 256}.{n % 256}/32"]} for n in range(size)
    )
    rules = [{"from": [{"ipBlock": e}], "ports": [{"port": n + 1}]} for n, e in enumerate(blocks)]
    assert set(tenant.put([{"podSelector": {}, "ingress": rules}])) == tenant.refused()


@pytest.mark.parametrize("work", [long_subject, pod_with_many_ports, blocks_around_many_nodes])
def test_four_times_the_input_takes_four_times_the_calls(monkeypatch, work):
    monkeypatch.setattr(budget, "LISTS", 50)
    calls = []
    for size in (100, 400):
        with cProfile.Profile() as profile:
            work(size)
        calls.append(pstats.Stats(profile).total_calls)

    assert calls[1] < 5 * calls[0]
