"""The edits of one namespace take only a share of npc's time."""

from __future__ import annotations

import json

from tests import large_policies
from weave_npc.cluster.policy_objects import network_policies
from weave_npc.policies.intake import Intake
from weave_runtime.testing.waiting import eventually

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
