"""A node that cannot follow the API server says so, and keeps its pods as they are."""

from __future__ import annotations

import time

import pytest

from tests.kernel.policies.rig import CLOSED, DB, OTHER, WEB, Rig, admit
from weave.npc.v1 import npc_pb2
from weave_cli.diagnosis.status import report, status
from weave_cli.sources.answers import Answers
from weave_cli.web import problems
from weave_cni_shim.core.failure import Code, failure_of
from weave_kubernetes import follower
from weave_kubernetes.testing.api_server import TOKEN
from weave_model.errors import DomainError
from weave_npc.metrics import PolicyCollector
from weave_npc.service import cluster
from weave_npc.service.service import NpcService
from weave_runtime.testing.waiting import eventually

pytestmark = pytest.mark.kernel


def stale_reasons(made):
    samples = (sample for metric in PolicyCollector(made).collect() for sample in metric.samples)
    named = (each for each in samples if each.name == "weavenpc_policies_stale_seconds")
    return [each.labels["reason"] for each in named if each.value]


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch):
    monkeypatch.setattr(follower, "FIRST_RETRY_S", 0.05)
    monkeypatch.setattr(cluster, "STALE_AFTER_S", 0.1)


@pytest.mark.parametrize("refusal", [{"token": "another"}, {"forbidden": {"GET"}}])
async def test_add_is_tried_again_while_the_api_server_refuses(rig: Rig, refusal) -> None:
    async with rig.service() as made:
        await admit(made, "db", DB)
        vars(rig.api).update(refusal)
        rig.api.cut()
        await rig.put_pod("new", "db")

        with pytest.raises(DomainError) as raised:
            await admit(made, "new", "10.1.0.9")

    assert failure_of(raised.value).code is Code.TRY_AGAIN


async def test_status_and_metric_say_since_when_policies_are_stale(rig: Rig) -> None:
    async with rig.service() as made:
        await admit(made, "db", DB)
        begun = time.time()
        rig.api.token = "another"
        rig.api.cut()
        await rig.put_policy("closed", CLOSED)

        await eventually(lambda: stale_reasons(made) == ["unauthorized"])
        npc = await NpcService(made).GetStatus(npc_pb2.GetStatusRequest(), None)

        assert npc.ready
        assert begun <= npc.stale.since_unix_s < time.time()
        assert await rig.passes(WEB, DB)
        answers = Answers(npc=npc, problems=dict.fromkeys(("gossip", "ipam", "router", "cni"), "-"))
        said = f"policies are stale since {npc.stale.since}: the API server refused (401)"
        assert said in status.summary(answers)
        assert said in report.report(answers)["NPC"]["Reason"]
        assert said in problems.to_publish(answers)[-1].text
        rig.api.token = TOKEN
        await eventually(lambda: not stale_reasons(made))
        assert not await rig.passes(OTHER, DB)
