"""The steps of an uninstall, with a fake API server. tests/k8s/suite has them on real kubelets."""

import asyncio

import pytest

from weave_installer.jobs import removal, uninstall
from weave_kubernetes.annotations import PUBLISHER
from weave_kubernetes.migration import ANNOTATION, LABEL
from weave_kubernetes.survey import SERVED_MESSAGE, WORKS
from weave_kubernetes.taints import MARK, NOT_READY
from weave_model.errors import DomainError
from weave_runtime.testing.waiting import eventually

CORE, APPS = "/api/v1/namespaces/ns", "/apis/apps/v1/namespaces/ns"
AGENTS, SHARED = f"{APPS}/daemonsets/weave-net", f"{CORE}/configmaps/weave-net"
OF_HELM, IDLE = f"{AGENTS}-cleanup", f"{AGENTS}-uninstall"
RELEASE = {AGENTS, f"{AGENTS}-sleeve", f"{SHARED}-settings", SHARED}
NODE = "/api/v1/nodes/n1"
OWN_PODS = {
    f"{CORE}/pods/weave-net-test",
    f"{AGENTS}-test",
    f"{APPS}/statefulsets/weave-net-viewer",
}


@pytest.fixture(autouse=True)
def _briefly(monkeypatch):
    monkeypatch.setattr(removal, "_POLL_S", 0.01)
    monkeypatch.setattr(removal, "_OWN_PODS_S", 0.1)
    monkeypatch.setenv("JOB_UID", "u")


async def put_all(server, paths):
    for path in paths:
        await server.put(path, {})


async def put_cleaners(server, path, nodes, generation=1):
    spec = {"template": {"spec": {"nodeSelector": {removal.NO_NODE: "true"}}}}
    status = {"observedGeneration": 1, "desiredNumberScheduled": nodes}
    await server.put(path, {"metadata": {"generation": generation}, "spec": spec, "status": status})


async def put_cleaner(server, path, node, exit_code=0):
    state = {"terminated": {"exitCode": exit_code, "message": "cannot remove: it"}}
    pod = {
        "metadata": {"labels": {"app": path.rpartition("/")[2]}},
        "spec": {"nodeName": node},
        "status": {"initContainerStatuses": [{"state": state}]},
    }
    await server.put(f"{CORE}/pods/on-{node}", pod)


def is_awake(server):
    return not server.objects[IDLE]["spec"]["template"]["spec"]["nodeSelector"].get(removal.NO_NODE)


def run(server, step):
    return asyncio.create_task(uninstall.STEPS[step](server.client(), "ns", "weave-net"))


@pytest.mark.parametrize(("step", "cleaners"), [("finish", OF_HELM), ("all", IDLE)])
async def test_marks_of_nodes_and_coordination_are_removed(server, step, cleaners):
    await put_cleaners(server, cleaners, 0)
    await server.put(SHARED, {})
    taints = [{"key": "other"}, {"key": NOT_READY}, {"key": "a.b/c", "value": MARK}]
    marks = {"labels": {LABEL: "true", "a": "b"}, "annotations": {ANNOTATION: "x", PUBLISHER: "x"}}
    await server.put(NODE, {"metadata": marks, "spec": {"taints": taints}})

    assert await run(server, step) == (0, "All nodes are clean.")

    left = server.objects[NODE]["metadata"]
    assert [key for key, value in (left["labels"] | left["annotations"]).items() if value] == ["a"]
    assert server.objects[NODE]["spec"]["taints"] == taints[:1]
    assert SHARED not in server.objects


@pytest.mark.parametrize(("step", "cleaners", "status"), [("finish", OF_HELM, 1), ("all", IDLE, 0)])
async def test_node_that_is_not_clean_is_named(server, monkeypatch, step, cleaners, status):
    monkeypatch.setattr(removal, "PATIENCE_S", 1.0)
    await put_cleaners(server, cleaners, 2)
    await put_cleaner(server, cleaners, "n1")
    await put_cleaner(server, cleaners, "n2", exit_code=1)

    ended, told = await run(server, step)

    assert ended == status
    assert told.splitlines()[1:-1] == ["  n2: cannot remove: it"]
    assert "kubectl weave cleanup" in told


async def test_hooks_beside_running_agents_remove_only_the_cleaners(server):
    await put_all(server, {*RELEASE, *OWN_PODS, OF_HELM})

    await run(server, "prepare")
    status, told = await run(server, "finish")

    assert (status, "still installed" in told) == (0, True)
    assert set(server.objects) == RELEASE | OWN_PODS


async def test_helm_ends_the_pods_that_need_the_network_first(server):
    await put_all(server, OWN_PODS)

    assert (await run(server, "prepare"))[0] == 0

    assert OWN_PODS.isdisjoint(server.objects)


async def test_job_without_helm_ends_the_agents_and_waits_for_the_woken_cleaners(server):
    await put_all(server, RELEASE | OWN_PODS)
    # The status still counts the nodes of the idle DaemonSet.
    await put_cleaners(server, IDLE, 0, generation=2)

    job = run(server, "all")
    await eventually(lambda: server.requests.count(f"GET {IDLE}") > 3)
    assert is_awake(server)
    assert set(server.objects) == {IDLE, SHARED}
    await put_cleaner(server, IDLE, "n1")
    await server.patch(IDLE, {"status": {"observedGeneration": 2, "desiredNumberScheduled": 1}})

    assert await job == (0, "All nodes are clean.")
    assert not is_awake(server)


async def test_job_without_its_daemon_set_removes_nothing(server):
    await put_all(server, RELEASE | OWN_PODS)

    with pytest.raises(DomainError, match="helm uninstall"):
        await run(server, "all")

    assert set(server.objects) == RELEASE | OWN_PODS


async def test_agents_that_come_back_keep_their_coordination(server):
    await put_all(server, RELEASE)
    await put_cleaners(server, IDLE, 1)
    job = run(server, "all")
    await eventually(lambda: is_awake(server))

    await server.put(AGENTS, {})
    await put_cleaner(server, IDLE, "n1")

    with pytest.raises(DomainError, match="automatic sync"):
        await job
    assert SHARED in server.objects
    assert not is_awake(server)


async def test_served_node_without_a_cleaning_pod_is_named(server):
    report = {"reason": WORKS, "message": SERVED_MESSAGE, "lastTransitionTime": "2027"}
    for name in ("n1", "n2"):
        status = {"conditions": [report | {"type": "NetworkUnavailable"}]}
        await server.put(f"/api/v1/nodes/{name}", {"metadata": {"name": name}, "status": status})
    await put_cleaners(server, OF_HELM, 1)
    await put_cleaner(server, OF_HELM, "n1")

    status, told = await run(server, "finish")

    assert (status, "n1: " in told, "n2: the values tolerations" in told) == (1, False, True)


async def test_job_spares_weave_net_under_the_name_of_our_agents(server):
    pod = {"containers": [{"image": "weaveworks/weave-kube:2.8.1"}]}
    await put_all(server, RELEASE)
    await server.put(AGENTS, {"spec": {"template": {"spec": pod}}})
    await put_cleaners(server, IDLE, 0)

    with pytest.raises(DomainError, match="runs Weave Net"):
        await run(server, "all")

    assert set(server.objects) == {*RELEASE, IDLE}
