"""A policy that cannot work is in the status, an Event and the dry run, as long as that holds."""

from __future__ import annotations

import json

import pytest

from tests.kernel.policies.rig import CLOSED, FROM_WEB, HOST, WEB, admit
from weave.npc.v1 import npc_pb2
from weave_npc.core.verdicts.futility import ONLY_HOST_PODS
from weave_npc.policies import futile
from weave_npc.service.service import NpcService
from weave_policy.files.manifests import Document
from weave_runtime.testing.waiting import eventually

pytestmark = pytest.mark.kernel

EXPORTERS = {"podSelector": {"matchLabels": {"app": "exporter"}}}


@pytest.fixture(autouse=True)
def quickly(monkeypatch):
    monkeypatch.setattr(futile, "PAUSE_S", 0.01)


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_policy_for_only_host_pods_is_reported_while_it_has_no_other(rig, node):
    await rig.put_pod("exporter", "exporter", HOST[0], hostNetwork=True, nodeName=node)
    await rig.put_policy("exporter", EXPORTERS)
    await rig.put_policy("all", {"podSelector": {}})
    await rig.put_policy("later", {"podSelector": {"matchLabels": {"app": "later"}}})

    async with rig.service() as made:
        event, problems = await rig.event("WeavePolicyProblem"), made.cluster.policies.problems
        status = await NpcService(made).GetStatus(npc_pb2.GetStatusRequest(), None)

        assert (event["involvedObject"]["name"], event["message"]) == ("exporter", ONLY_HOST_PODS)
        [problem] = (each for each in status.problem_list if "Policy" in each.cause)
        assert problem.cause == f"NetworkPolicy shop/exporter: {ONLY_HOST_PODS}"
        assert "exporter" not in {key.name for key in made.enforcement.world.pods}

        await rig.put_pod("plain", "exporter", "10.1.0.9")
        await eventually(lambda: not problems)
        await rig.delete_pod("plain")
        await eventually(lambda: problems)
        await rig.delete_pod("exporter")
        await eventually(lambda: not problems)
        await rig.put_pod("exporter", "exporter", HOST[0], hostNetwork=True, nodeName=node)
        await eventually(lambda: problems)
        await rig.put_policy("exporter", CLOSED | FROM_WEB)
        await eventually(lambda: not problems)


async def test_dry_run_names_what_cannot_work(rig):
    await rig.put_pod("exporter", "exporter", HOST[0], hostNetwork=True)
    head = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy"}
    text = json.dumps(head | {"metadata": {"name": "p"}, "spec": EXPORTERS})

    async with rig.service() as made:
        await admit(made, "web", WEB)
        found = await made.preview([Document("file", text.encode())], "shop", delete=False)

    assert found.notes == [f"NetworkPolicy shop/p: {ONLY_HOST_PODS}"]
