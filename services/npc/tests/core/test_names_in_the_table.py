"""The table follows policies with domain names, their pods and their lookups."""

import random
import subprocess
import sys
from dataclasses import replace

import pytest

from services.npc.tests.core.interpreter import carry_out, empty, passes
from weave_model.prefix import Prefix
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.enforcement.table import Reading
from weave_npc.core.names.lookups import Limits
from weave_npc.core.verdicts.verdict import Flow, decide
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.facts import Namespace, Pod, PodKey, Protocol

LISTS = ["a.org"], ["*.a.org"], ["a.org", "b.org"], []
NAMES = "a.org", "x.a.org", "b.org", "c.org", "y" * 130 + ".a.org", "z" + "y" * 130 + ".a.org"
SERVERS = [*map(Prefix.parse, ("192.0.2.1", "192.0.2.2", "2001:db8::1"))]
PODS = {
    PodKey("shop", f"p{n}"): (Prefix.parse(f"10.32.0.{n}"), Prefix.parse(f"fd00::{n}"))
    for n in (1, 2, 3)
}
READING = Reading((Prefix.parse("10.96.0.10"), Prefix.parse("fd00:96::10")), 6784, 100, True)


def policy(app, names):
    rules = [{"action": "Accept", "to": [{"domainNames": names}]}] if names else []
    rules.append({"action": "Deny", "to": [{"networks": ["0.0.0.0/0", "::/0"]}]})
    subject = {"pods": {"podSelector": {"matchLabels": {"app": app}}}}
    spec = {"tier": "Admin", "priority": 1, "subject": subject, "egress": rules}
    return parse_cluster_policy({"metadata": {"name": app}, "spec": spec}).policy


def enforcing(reading=READING):
    enforcement = Enforcement()
    enforcement.put_namespace(Namespace("shop"))
    enforcement.put_reading(reading)
    enforcement.world.lookups.limits = Limits(3, 4, 9)
    return enforcement


def random_event(enforcement, rng, now_s):
    key, app, lookups = rng.choice([*PODS]), rng.choice("ab"), enforcement.world.lookups
    match rng.randrange(10):
        case 0:
            changed = policy(app, rng.choice(LISTS))
            enforcement.put_policy(replace(changed, is_staged=rng.random() < 0.2))
        case 1:
            enforcement.put_pod(Pod(key, {"app": app}))
            enforcement.admit(key, PODS[key])
        case 2 if rng.random() < 0.3:
            enforcement.retire(key)
        case 3:
            lookups.expire(now_s)
            lookups.sweep(lookups.expired(), rng.sample(SERVERS, 2))
        case _:
            until_s = {each: now_s + rng.randrange(9) for each in rng.sample(SERVERS, 2)}
            lookups.learn(rng.choice(PODS[key]), rng.choice(NAMES), until_s)
    enforcement.put_lookups()


@pytest.mark.parametrize("seed", range(5))
def test_changes_give_the_whole_table_and_it_agrees_with_the_verdicts(seed):
    rng, enforcement, table, by_name = random.Random(seed), enforcing(), empty(), 0

    for now_s in range(150):
        for _ in range(rng.randrange(1, 6)):
            random_event(enforcement, rng, now_s)
        change = enforcement.take_change()
        table = carry_out(table, change)
        if change.new_reading or change.ends_reading:
            table = replace(table, reading=change.new_reading)

        assert table == enforcement.table()
        local = enforcement.local_pods()
        for flow in (Flow(a, b, Protocol.TCP, 1) for a in local for b in SERVERS):
            if flow.source.family is flow.destination.family:
                decision = decide(enforcement.world, flow, local)
                assert passes(table, flow) is decision.allowed
                by_name += bool(decision.judgements[0].domain)
    assert by_name


def test_cluster_without_names_has_no_set_and_no_rule_for_them():
    enforcement, key = enforcing(), next(iter(PODS))
    enforcement.put_pod(Pod(key, {"app": "a"}))
    enforcement.admit(key, PODS[key])
    enforcement.put_policy(policy("a", []))
    enforcement.take_change()
    before = enforcement.table()

    for names in (["a.org"], []):
        enforcement.put_policy(policy("a", names))
        enforcement.take_change()

    assert enforcement.table() == before
    assert before.reading is None
    assert not [name for name in before.sets if name.startswith(("names", "asking", "lookups"))]


@pytest.mark.slow
def test_npc_imports_nothing_that_reads_answers_at_its_start():
    code = "import sys, weave_npc.__main__, weave_npc.metrics; print(*sys.modules)"

    modules = subprocess.check_output([sys.executable, "-c", code], text=True).split()

    words = "answer_", "domain_names", "name_servers", ".names."
    found = [each for each in modules if each == "dns" or any(word in each for word in words)]
    assert found == ["weave_npc.core.names.lookups"]
