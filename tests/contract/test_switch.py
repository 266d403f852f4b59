"""The container `weave` takes a real cni-shim through a migration. The rest is fake."""

import asyncio
import json
import os
import sys
import tempfile
from pathlib import Path

import grpc
import pytest

from weave.router.v1 import router_pb2
from weave_cli.sidecar import migration
from weave_client import Node
from weave_client.testing.node import FakeNode
from weave_cni_shim.testing.host import build
from weave_kubernetes.migration import ANNOTATION, LABEL
from weave_kubernetes.testing.fixtures import server
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

__all__ = ["server"]
pytestmark = pytest.mark.slow

OLD = "10.32.0.0/12"
NODE, OTHER_NODE = "/api/v1/nodes/n1", "/api/v1/nodes/n2"
AGENTS = "/apis/apps/v1/namespaces/ns/daemonsets/weave-next"
OLD_AGENT, OLD_POD = "/api/v1/namespaces/ns/pods/agent", "/api/v1/namespaces/ns/pods/web"
OLD_FILES = {
    "net.d/10-weave.conflist": json.dumps({"name": "weave", "plugins": [{"type": "weave-net"}]}),
    "bin/weave-plugin-2.8.1": "plugin",
    "state/weave-netdata.db": "data",
}


class Agent:
    def __init__(self, folder, server):
        self.folder, self.server = folder, server
        self.conflist = folder / "net.d/05-weave.conflist"
        self.fake = FakeNode(folder)
        self.fake.down("cni")
        self.fake.answers["ipam", "GetStatus"].ready = True
        self.fake.answers["router", "GetStatus"] = router_pb2.GetStatusResponse(
            ready=True, migration_from=[OLD]
        )
        self.fake.answers["router", "FinishMigration"] = router_pb2.FinishMigrationResponse()
        self.process = None

    async def start(self, old=OLD):
        await self.stop()
        places = {
            "run-dir": "",
            "state-dir": "state/cni",
            "socket-path": "cni/api.sock",
            "exec-socket": "cni/exec.sock",
            "conf-dir": "net.d",
            "bin-dir": "bin",
            "plugin-dir": "none",
        }
        self.process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "weave_cni_shim", f"--executable={build()}"),
            *(f"--{name}={self.folder / path}" for name, path in places.items()),
            *("--http-addr=127.0.0.1:0", "--chain=none"),
            env={"PATH": os.environ["PATH"], "WEAVE_BASE_PORT": "6793"}
            | ({"WEAVE_MIGRATION_FROM": old} if old else {}),
        )
        self.services = Node(self.folder)
        self.sidecar = migration.Migration(
            self.server.client(),
            self.services,
            "n1",
            AGENTS,
            may_finish=not old,
        )
        self.task = asyncio.create_task(self.sidecar.run())

    async def stop(self):
        if self.process:
            await cancel_until_done(self.task)
            self.services.close()
            self.process.kill()
            await self.process.wait()

    async def label(self, value):
        await self.server.patch(NODE, {"metadata": {"labels": {LABEL: value}}})

    async def says(self, text):
        await eventually(
            lambda: self.server.objects[NODE]["metadata"]["annotations"].get(ANNOTATION) == text
        )

    def files(self):
        found = (
            path for name in ("net.d", "bin", "state") for path in (self.folder / name).rglob("*")
        )
        return {str(path.relative_to(self.folder)) for path in found if not path.is_dir()}

    def has_old_network(self):
        is_whole = all((self.folder / name).read_text() == text for name, text in OLD_FILES.items())
        return is_whole and (self.folder / "bin/weave-net").is_symlink()


@pytest.fixture
async def agent(server, monkeypatch):
    monkeypatch.setattr(migration, "PERIOD_S", 0.05)
    await server.put(NODE, {"metadata": {"annotations": {}}})
    await server.put(AGENTS, {"status": {"numberReady": 2, "desiredNumberScheduled": 2}})
    named = {"metadata": {"namespace": "ns"}}
    await server.put(OLD_AGENT, named | {"spec": {"containers": [{"image": "a/weave-kube:2.8"}]}})
    await server.put(OLD_POD, named | {"status": {"podIP": "10.32.0.5"}})
    with tempfile.TemporaryDirectory(prefix="weave-") as folder:
        made = Agent(Path(folder), server)
        for name, text in OLD_FILES.items():
            (made.folder / name).parent.mkdir()
            (made.folder / name).write_text(text)
        for name in ("weave-net", "weave-ipam"):
            (made.folder / "bin" / name).symlink_to("weave-plugin-2.8.1")
        yield made
        await made.stop()
        made.fake.close()


async def test_label_switches_when_all_agents_are_ready_and_switches_back(agent, server):
    await server.patch(AGENTS, {"status": {"numberReady": 1}})
    await agent.start()
    await agent.says("beside")
    await agent.label("true")
    await agent.says("waiting: only 1 of 2 nodes have a ready agent")
    assert not agent.conflist.exists()

    await server.patch(AGENTS, {"status": {"numberReady": 2}})
    await agent.says("switched")
    assert json.loads(agent.conflist.read_text())["plugins"][0]["type"] == "weave-cni"

    await server.patch(AGENTS, {"status": {"numberReady": 0}})
    agent.fake.down("router")
    await agent.start()
    await server.patch(NODE, {"metadata": {"annotations": {ANNOTATION: None}}})
    await agent.says("switched")
    assert agent.conflist.exists()

    await agent.label(None)
    await agent.says("beside")
    assert not agent.conflist.exists()
    assert agent.has_old_network()


async def test_finish_waits_for_the_whole_cluster_and_leaves_no_old_file(agent, server):
    await server.put(OTHER_NODE, {"metadata": {"annotations": {ANNOTATION: "beside"}}})
    await agent.start()
    await agent.says("beside")

    await agent.start(old="")
    await agent.says("finishing: old pods are left, such as ns/web")
    await server.delete(OLD_POD)
    await agent.says("finishing: the DaemonSet of Weave Net still has the pod ns/agent")
    assert not agent.conflist.exists()
    await server.delete(OLD_AGENT)
    await agent.says("finishing: node n2 is not switched")
    assert agent.conflist.exists()
    assert "FinishMigration" not in [rpc for _, rpc, _ in agent.fake.requests]

    agent.fake.fail("router", "FinishMigration", grpc.StatusCode.FAILED_PRECONDITION, "old pods")
    await server.delete(OTHER_NODE)
    await agent.says("finishing: router: old pods")
    assert agent.has_old_network()

    agent.fake.answers["router", "FinishMigration"] = router_pb2.FinishMigrationResponse(
        left=["a rule"]
    )
    await agent.says("finishing: a rule")
    await agent.start(old="")
    agent.fake.answers["router", "FinishMigration"] = router_pb2.FinishMigrationResponse()
    await agent.says(None)
    await eventually(lambda: agent.files() == {"net.d/05-weave.conflist", "bin/weave-cni"})


async def test_node_that_joins_needs_no_label_once_the_old_network_is_gone(agent, server):
    (agent.folder / "net.d/10-weave.conflist").unlink()
    await agent.start()
    await agent.says("beside")

    await server.delete(OLD_POD)
    await server.delete(OLD_AGENT)

    await agent.says("switched")
    assert agent.conflist.exists()


async def test_node_stays_switched_without_its_label_once_the_old_agents_are_gone(agent, server):
    await agent.label("true")
    await agent.start()
    await agent.says("switched")
    await server.delete(OLD_AGENT)

    marks = {"labels": {LABEL: None}, "annotations": {ANNOTATION: None}}
    await server.patch(NODE, {"metadata": marks})

    await agent.says("switched")
    assert agent.conflist.exists()


async def test_only_a_switched_node_takes_back_that_calico_has_left_it(agent, server):
    def status():
        return server.objects[NODE]["status"]["conditions"][0]["status"]

    down = {"type": "NetworkUnavailable", "status": "True", "reason": "CalicoIsDown"}
    await server.patch(NODE, {"status": {"conditions": [down]}})
    await agent.start()
    await agent.says("beside")
    assert status() == "True"

    await agent.label("true")

    await eventually(lambda: status() == "False")


async def test_node_without_a_migration_does_not_ask_the_api_server(agent, server, monkeypatch):
    await agent.start(old="")
    answers, step = [], agent.sidecar._step

    async def recorded(which):
        answers.append(await step(which))
        return answers[-1]

    monkeypatch.setattr(agent.sidecar, "_step", recorded)

    await eventually(lambda: answers and agent.conflist.exists())
    assert not answers[0].migrating
    assert server.requests == []
