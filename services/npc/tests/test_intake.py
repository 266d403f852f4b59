"""The edits of one namespace take only a share of npc's time."""

from __future__ import annotations

import json
from unittest.mock import Mock

import pytest

from services.npc.tests.drivers import running
from tests import large_policies
from weave_kubernetes.testing.fixtures import server
from weave_model.prefix import Prefix
from weave_npc.cluster import allowance
from weave_npc.cluster.policy_objects import network_policies
from weave_npc.core.enforcement.budget import ELEMENTS, RULES, Cost
from weave_npc.policies.intake import Intake
from weave_policy.facts import Namespace, Pod, PodKey
from weave_runtime.testing.waiting import eventually

__all__ = ["server"]

[LARGE] = large_policies.blocks(10_000, None)


class Taken(list):
    def put(self, found):
        self.append((found.about.ref.namespace, found.about.generation))


def packed(namespace, spec, version, generation):
    metadata = {"namespace": namespace, "name": "p", "generation": generation}
    item = {"metadata": metadata | {"resourceVersion": str(version)}, "spec": spec}
    return network_policies().event(json.dumps({"type": "ADDED", "object": item}).encode()).item


def intake_for(taken):
    made = Intake(taken, lambda: made.settle(may_postpone=True))
    return made


async def test_new_label_of_a_policy_does_not_read_it_again():
    intake = intake_for(taken := Taken())

    for version in (1, 2):
        intake.put(packed("tenant", {"podSelector": {}}, version, 1))
        intake.settle(may_postpone=True)

    assert taken == [("tenant", 1)]


async def test_edits_of_a_large_policy_wait_for_those_of_other_namespaces():
    intake = intake_for(taken := Taken())
    edits = [packed("tenant", LARGE, number, number) for number in range(1, 31)]

    for each in (*edits, packed("quiet", {"podSelector": {}}, 31, 1)):
        intake.put(each)
        intake.settle(may_postpone=True)
    await eventually(lambda: ("tenant", 30) in taken)

    assert taken[-2:] == [("quiet", 1), ("tenant", 30)]
    assert len(taken) < 15


async def put_policy(server, namespace, name, spec):
    path = f"/apis/networking.k8s.io/v1/namespaces/{namespace}/networkpolicies/{name}"
    await server.put(path, {"metadata": {"namespace": namespace}, "spec": spec})


def add_pods(enforcement, namespace, addresses):
    """The first one runs on this node."""
    enforcement.put_namespace(Namespace(namespace, {"tenant": "true"}))
    pods = [Pod(PodKey(namespace, each), {}, (Prefix.parse(each),)) for each in addresses]
    for pod in pods:
        enforcement.put_pod(pod)
    enforcement.admit(pods[0].key, pods[0].addresses)


@pytest.mark.parametrize(
    ("shape", "size"),
    [(large_policies.port_for_each_selector, 5000), (large_policies.set_for_each_selector, 100)],
    ids=["rules", "elements"],
)
async def test_edit_after_a_large_transaction_waits_for_those_of_other_namespaces(
    server, tmp_path, shape, size
):
    """Each transaction holds up all new pods of the node."""
    async with running(server, tmp_path) as known:
        known.enforcement.take_change()
        await put_policy(server, "tenant", "large", *shape(size, None))
        await eventually(lambda: known.world.policies)
        # Reading it has taken time, too.
        await eventually(lambda: known.cluster.intake._allowance.has("tenant"))
        add_pods(known.enforcement, "tenant", [f"fd00::{n + 1:x}" for n in range(500)])
        add_pods(known.enforcement, "quiet", ["10.1.0.1"])
        known.enforcement.take_change()

        for namespace in ("tenant", "quiet"):
            await put_policy(server, namespace, "small", {"podSelector": {}})
        await eventually(lambda: len(known.world.policies) == 3)

        assert [ref.namespace for ref in known.world.policies] == ["tenant", "quiet", "tenant"]


async def test_first_table_postpones_no_edit(server, tmp_path):
    await put_policy(
        server, "tenant", "large", *large_policies.port_for_each_selector(10_000, None)
    )
    async with running(server, tmp_path) as known:
        add_pods(known.enforcement, "tenant", ["10.1.0.1"])
        known.enforcement.take_change()

        for namespace in ("tenant", "quiet"):
            await put_policy(server, namespace, "small", {"podSelector": {}})
        await eventually(lambda: len(known.world.policies) == 3)

        assert [ref.namespace for ref in known.world.policies] == ["tenant", "tenant", "quiet"]


async def test_edit_after_the_largest_transaction_leaves_time_for_an_admission(monkeypatch):
    """cni-shim waits ten seconds, and the edit may need three of them."""
    monkeypatch.setattr(allowance, "time", clock := Mock(**{"thread_time.return_value": 0}))
    intake = intake_for(taken := Taken())
    clock.monotonic.return_value = 100
    intake.charge("tenant", Cost(RULES, elements=10 * ELEMENTS))
    intake.put(packed("tenant", {"podSelector": {}}, 1, 1))

    clock.monotonic.return_value += 6
    intake.settle(may_postpone=True)

    assert taken == [("tenant", 1)]
