"""The program that asks all nodes to clean up, with a fake API server."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

import pytest

from weave_gossip.kubernetes import uninstall
from weave_gossip.kubernetes.configmap import ConfigMapCoordination
from weave_kubernetes.annotations import PUBLISHER
from weave_kubernetes.migration import ANNOTATION, LABEL
from weave_kubernetes.taints import MARK, NOT_READY
from weave_kubernetes.testing.api_server import FakeApiServer
from weave_model.errors import DomainError
from weave_runtime.rpc.coordination import Entry
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually, first_result

FOLDER = "/api/v1/namespaces/ns"
AGENTS = "/apis/apps/v1/namespaces/ns/daemonsets/weave-net"


async def run(server: FakeApiServer, agent: ConfigMapCoordination) -> Entry:
    """An uninstall with an agent on `n1`. Returns the demand that the agent has answered."""
    program = asyncio.ensure_future(
        uninstall.uninstall(server.client(), "ns", "weave-net", "name=weave-net")
    )
    async with asyncio.timeout(20):
        demand = await first_result(lambda: agent.get(uninstall.KEY))
        await agent.compare_and_swap(f"{uninstall.DONE_PREFIX}n1", 0, b"clean")
        assert await program == 0
    return demand


async def test_repeated_uninstall_is_a_new_request(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The agents see no end of the first request, only another value."""
    monkeypatch.setattr(uninstall, "_POLL_S", 0.01)
    agent = {"spec": {"nodeName": "n1"}, "status": {"phase": "Running"}}
    await server.put(f"{FOLDER}/pods/weave-net-1", agent)
    coordination = ConfigMapCoordination(server.client(), "ns", "weave-net")

    first = await run(server, coordination)
    is_gone = f"{FOLDER}/configmaps/weave-net" not in server.objects
    second = await run(server, coordination)

    assert is_gone
    assert first.value != second.value


@pytest.mark.parametrize(
    ("annotations", "writer", "is_meant"),
    [
        ({"helm.sh/hook": "pre-delete"}, "helm", True),
        ({"helm.sh/hook": "pre-delete"}, "fleetagent", True),
        ({"helm.sh/hook": "pre-delete"}, "kubectl-client-side-apply", False),
        ({"helm.sh/hook": "pre-delete"}, "kustomize-controller", False),
        ({}, "kubectl-client-side-apply", True),
    ],
)
async def test_hook_uninstalls_only_for_helm(server, annotations, writer, is_meant):
    metadata = {"annotations": annotations, "managedFields": [{"manager": writer}]}
    await server.put("/apis/batch/v1/namespaces/ns/jobs/job", {"metadata": metadata})
    await server.put(f"{FOLDER}/configmaps/weave-net", {"data": {}})
    taints = [{"key": "other"}, {"key": NOT_READY}, {"key": "a.b/c", "value": MARK}]
    await server.put("/api/v1/nodes/n1", {"metadata": {"name": "n1"}, "spec": {"taints": taints}})

    assert await uninstall.uninstall(server.client(), "ns", "weave-net", "a=b", "job") == 0

    assert (f"{FOLDER}/configmaps/weave-net" not in server.objects) is is_meant
    assert server.objects["/api/v1/nodes/n1"]["spec"]["taints"] == taints[: 1 if is_meant else 3]


async def test_uninstall_removes_the_pods_of_helm_test(server):
    left = {f"{FOLDER}/pods/weave-net-test", f"{AGENTS}-test"}
    for path in left:
        await server.put(path, {"metadata": {"name": "weave-net-test"}})

    assert await uninstall.uninstall(server.client(), "ns", "weave-net", "a=b") == 0

    assert left.isdisjoint(server.objects)


async def test_uninstall_removes_the_marks_of_a_migration(server):
    labels, annotations = {LABEL: "true", "a": "b"}, {ANNOTATION: "switched"}
    await server.put(
        "/api/v1/nodes/n1", {"metadata": {"labels": labels, "annotations": annotations}}
    )

    await uninstall.uninstall(server.client(), "ns", "next", "a=b")

    left = server.objects["/api/v1/nodes/n1"]["metadata"]
    assert [key for key, value in (left["labels"] | left["annotations"]).items() if value] == ["a"]


async def test_uninstall_removes_the_annotation_of_npc(server):
    await server.put("/api/v1/nodes/n1", {"metadata": {"annotations": {PUBLISHER: "x"}}})

    await uninstall.uninstall(server.client(), "ns", "next", "a=b")

    assert not any(server.objects["/api/v1/nodes/n1"]["metadata"]["annotations"].values())


@asynccontextmanager
async def following(server):
    """The Coordination of an agent, whose watchers carry out an uninstall."""
    agent = ConfigMapCoordination(server.client(), "ns", "weave-net")
    task = asyncio.create_task(agent.follow())
    try:
        yield agent
    finally:
        await cancel_until_done(task)


def events(server):
    return [item for path, item in server.objects.items() if "/events/" in path]


@pytest.mark.parametrize(
    ("data", "condition"),
    [
        ({"uninstall": "1:eA=="}, {}),
        ({"uninstall": "yes"}, {}),
        ({"_75ninstall": "1:eA=="}, {}),
        ({"uninstall": "1:eA=="}, {"type": "WeaveUninstall", "status": "True", "message": "y"}),
        ({"uninstall": "1:eA=="}, {"type": "WeaveUninstall", "status": "False", "message": "x"}),
    ],
)
async def test_key_alone_gives_only_a_warning(server, caplog, data, condition):
    await server.put(AGENTS, {"status": {"conditions": [condition]}})
    await server.put(f"{FOLDER}/configmaps/weave-net", {"data": data | {"other": "1:"}})

    async with following(server) as agent:
        await eventually(lambda: agent.entries.items)
        assert list(agent.entries.items) == ["other"]
        await eventually(lambda: events(server))
        assert list(agent.entries.items) == ["other"]

    assert "nothing is uninstalled" in caplog.text
    assert [each["reason"] for each in events(server)] == ["WeaveUninstallIgnored"]


@pytest.mark.parametrize("data", [{"other": "1:"}, {"uninstall": "7:eA=="}, {"uninstall": "yes"}])
async def test_agents_obey_the_job_whatever_the_key_was(server, monkeypatch, data):
    monkeypatch.setattr(uninstall, "_POLL_S", 0.01)
    monkeypatch.setattr("weave_gossip.kubernetes.uninstall_sign.PAUSE_S", 0.01)
    await server.put(AGENTS, {})
    await server.put(f"{FOLDER}/configmaps/weave-net", {"data": data})
    pod = {"spec": {"nodeName": "n1"}, "status": {"phase": "Running"}}
    await server.put(f"{FOLDER}/pods/weave-net-1", pod)

    async with following(server) as agent:
        job = asyncio.create_task(uninstall.uninstall(server.client(), "ns", "weave-net", "a=b"))
        await eventually(lambda: uninstall.KEY in agent.entries.items)
        await agent.compare_and_swap(f"{uninstall.DONE_PREFIX}n1", 0, b"clean")
        assert await job == 0

    assert [each["status"] for each in server.objects[AGENTS]["status"]["conditions"]] == ["False"]


async def test_job_with_the_role_of_an_earlier_release_says_what_to_do(server):
    server.forbidden = {"PATCH"}

    with pytest.raises(DomainError, match="of this image's version"):
        await uninstall.uninstall(server.client(), "ns", "weave-net", "a=b")

    assert server.objects == {}


async def test_failed_uninstall_leaves_no_sign_that_a_node_could_use(server):
    await server.put(AGENTS, {})
    await server.put(f"{FOLDER}/configmaps/weave-net", {"data": {"weave.format": "99"}})

    with pytest.raises(DomainError):
        await uninstall.uninstall(server.client(), "ns", "weave-net", "a=b")

    conditions = server.objects[AGENTS].get("status", {}).get("conditions", [])
    assert "True" not in [each["status"] for each in conditions]
