"""What the container `weave` does while k3s turns its network off. The services are fakes."""

import asyncio
import json
import tempfile
from pathlib import Path

import pytest

from weave.cni.v1 import cni_pb2
from weave.router.v1 import router_pb2
from weave_cli.sidecar import migration
from weave_client import Node
from weave_client.testing.node import FakeNode
from weave_kubernetes.migration import ANNOTATION, LABEL
from weave_kubernetes.old_networks.k3s import ANNOTATION as K3S_ANNOTATION
from weave_kubernetes.testing.fixtures import server
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

__all__ = ["server"]

NODE = "/api/v1/nodes/n1"
OFF = ("--flannel-backend", "none", "--disable-network-policy")


class Agent:
    """On a switched node, after the upgrade that finishes."""

    def __init__(self, server, fake):
        self.server, self.fake = server, fake

    async def start_server(self, *flags):
        metadata = {
            "labels": {"node-role.kubernetes.io/control-plane": "true"},
            "annotations": {"k3s.io/node-args": json.dumps(["server", *flags])},
        }
        await self.server.put("/api/v1/nodes/server", {"metadata": metadata})

    def start_k3s(self, *, flannel):
        self.fake.answers["cni", "Migrate"] = cni_pb2.MigrateResponse(
            migrating=True, switched=True, k3s_runs_flannel=flannel
        )

    async def says(self, key, text):
        await eventually(
            lambda: self.server.objects[NODE]["metadata"]["annotations"].get(key) == text
        )

    @property
    def removals(self):
        """For each, whether it was only of the policy rules."""
        requests = self.fake.requests
        return [each.only_k3s_policies for _, rpc, each in requests if rpc == "FinishMigration"]


@pytest.fixture
async def agent(server, monkeypatch):
    monkeypatch.setattr(migration, "PERIOD_S", 0.02)
    metadata = {"labels": {LABEL: "true"}, "annotations": {ANNOTATION: "switched"}}
    await server.put(NODE, {"metadata": metadata})
    with tempfile.TemporaryDirectory(prefix="weave-") as folder:
        made = Agent(server, FakeNode(Path(folder)))
        made.fake.answers["router", "FinishMigration"] = router_pb2.FinishMigrationResponse()
        made.start_k3s(flannel=True)
        with Node(Path(folder)) as services:
            sidecar = migration.Migration(
                server.client(),
                services,
                "n1",
                "",
                may_finish=True,
                from_k3s=True,
            )
            task = asyncio.create_task(sidecar.run())
            yield made
            await cancel_until_done(task)
        made.fake.close()


async def test_policy_rules_go_after_the_restart_of_this_node_and_before_the_finish(agent):
    await agent.start_server()
    await agent.says(K3S_ANNOTATION, "flannel,policies")
    await agent.start_server(*OFF)
    await agent.says(
        ANNOTATION, "finishing: k3s still runs flannel: restart it with flannel-backend: none"
    )
    assert agent.removals == []

    agent.start_k3s(flannel=False)

    await agent.says(ANNOTATION, None)
    await agent.says(K3S_ANNOTATION, None)
    assert agent.removals[0]


async def test_finish_waits_for_the_second_flag(agent):
    await agent.start_server(*OFF[:2])

    agent.start_k3s(flannel=False)

    await agent.says(ANNOTATION, "finishing: no server of k3s is seen with disable-network-policy")
    assert agent.removals == []


async def test_rules_stay_if_k3s_never_had_its_policy_controller(agent):
    await agent.start_server(*OFF)

    agent.start_k3s(flannel=False)

    await agent.says(ANNOTATION, None)
    assert not any(agent.removals)


async def test_rules_stay_beside_a_pod_of_kube_router(agent, server):
    spec = {"nodeName": "n1", "containers": [{"image": "cloudnativelabs/kube-router:v2.6.3"}]}
    await server.put("/api/v1/namespaces/ns/pods/router", {"metadata": {}, "spec": spec})
    await agent.start_server()
    await agent.says(K3S_ANNOTATION, "flannel,policies")

    await agent.start_server(*OFF)
    agent.start_k3s(flannel=False)

    await agent.says(ANNOTATION, None)
    assert not any(agent.removals)
