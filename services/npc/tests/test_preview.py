"""Previews of policies take memory and CPU time, so only one is computed at a time."""

from __future__ import annotations

import asyncio
import threading
from typing import Any

import pytest

from libs.policy.tests.test_manifests import network, read
from weave_cli.policies import policy_files
from weave_model.errors import Absent
from weave_model.prefix import Prefix
from weave_npc.core.changes.change import Outcome, compare
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts import verdict
from weave_npc.policies import preview
from weave_npc.service import connection_ends
from weave_npc.service.preview_codec import preview_message
from weave_policy.facts import Pod, PodKey
from weave_policy.files.manifests import Document, Manifests, read_manifests
from weave_runtime.testing.waiting import PATIENCE_S


async def test_preview_of_a_caller_that_has_gone_ends_before_another_begins(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    has_begun, may_end = threading.Event(), threading.Event()

    def compare_later(*details: Any) -> Outcome:
        has_begun.set()
        may_end.wait(PATIENCE_S)
        return compare(*details)

    monkeypatch.setattr(preview, "compare", compare_later)
    work = preview.preview(World(), Manifests([], []), [], delete=False)
    task = asyncio.create_task(work)
    assert await asyncio.to_thread(has_begun.wait, PATIENCE_S)

    task.cancel()
    for _ in range(10):
        await asyncio.sleep(0)

    # The lock of npc is held until then.
    assert not task.done()
    may_end.set()
    with pytest.raises(asyncio.CancelledError):
        await task


def shop():
    pods = [
        Pod(
            key=PodKey("shop", name),
            uid=name,
            node="n1",
            labels={"app": name},
            addresses=(Prefix.parse(ip),),
        )
        for name, ip in (("web", "10.32.0.2"), ("db", "10.32.0.3"))
    ]
    return World.of({"shop": {}}, {}, pods, [])


async def test_a_namespace_must_exist_or_be_in_the_files():
    namespace = {"kind": "Namespace", "metadata": {"name": "shop"}}

    with pytest.raises(Absent, match="no namespace 'shop'"):
        await preview.preview(World(), read(network()), [], delete=False)
    found = await preview.preview(World(), read(namespace, network()), [], delete=False)

    assert "NetworkPolicy shop/db selects no running pod" in found.notes


async def test_the_work_for_many_policies_of_one_pod_is_linear(monkeypatch):
    rules = [
        {"from": [{"podSelector": {"matchLabels": {"app": "web"}}}], "ports": [{"port": 2 * n}]}
        for n in range(1, 301)
    ]
    policies = [network(ingress=[r]) | {"metadata": {"name": f"p{n}"}} for n, r in enumerate(rules)]
    asked, matches = [], verdict.matches_port
    monkeypatch.setattr(verdict, "matches_port", lambda *words: asked.append(1) or matches(*words))

    found = await preview.preview(shop(), read(*policies), [], delete=False)

    assert (found.outcome.denied_pairs, found.outcome.is_complete) == (2, True)
    assert len(asked) < 20 * len(policies)


def test_a_port_without_a_protocol_is_tcp():
    assert connection_ends.read_flow(shop(), "shop/web", "shop/db", "", 80).protocol == "TCP"


def policy(name, spec):
    metadata = {"name": name, "namespace": "shop"}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": metadata,
        "spec": spec,
    }


async def test_pair_has_one_entry_with_all_that_it_loses():
    world, db = shop(), {"podSelector": {"matchLabels": {"app": "db"}}}
    [former] = read(policy("db", db | {"ingress": [{"ports": [{"port": 5432}]}, {}]})).policies
    world.put_policy(former.policy)

    found = await preview.preview(world, read(policy("db", db)), [], delete=False)

    [entry] = preview_message(found, 20, "n1").differences
    assert (entry.traffic, len(entry.before), len(entry.after)) == ("all traffic", 2, 1)


async def test_pod_templates_are_judged_and_other_objects_counted():
    pod = {"metadata": {"labels": {"app": "new"}}, "spec": {"containers": [{"env": ["secret"]}]}}
    named = {"metadata": {"name": "new"}}
    objects = [
        {"kind": "Deployment", **named, "spec": {"template": pod}},
        *[{"kind": "Service", **named}] * 40,
        policy("new", {"podSelector": {"matchLabels": {"app": "new"}}}),
    ]
    sent = policy_files.of_objects(objects)
    manifests = read_manifests([Document(each.place, each.object) for each in sent], "shop")

    found = await preview.preview(shop(), manifests, [], delete=False)

    assert not any(b"secret" in each.object for each in sent)
    assert found.notes == [
        "objects that are not policies of weave-net: 41 (40 Service, 1 Deployment)"
    ]
    [entry] = preview_message(found, 20, "n1").differences
    assert entry.destinations == "shop/new (planned Deployment)"


def test_comparison_stops_when_its_caller_has_left():
    [closing] = read(policy("all", {"podSelector": {}})).policies
    after = shop()
    after.put_policy(closing.policy)

    assert compare((shop(), after), 1000).differences
    assert not compare((shop(), after), 1000, lambda: True).differences


async def test_many_policies_are_named_with_a_count():
    many = [
        policy(f"p{n}", {"podSelector": {}, "ingress": [{"ports": [{"port": 2 * n + 1}]}]})
        for n in range(100)
    ]

    found = await preview.preview(shop(), read(*many), [], delete=False)

    [entry] = preview_message(found, 20, "n1").differences
    assert "NetworkPolicy shop/p10 and 97 more" in entry.after[0]
    assert len(entry.traffic) < 400
