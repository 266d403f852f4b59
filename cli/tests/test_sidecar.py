"""The container `weave`: its story, and the taint of its Node."""

import asyncio

import pytest

from weave_cli.sidecar import scheduling as module
from weave_cli.sidecar.scheduling import Scheduling
from weave_cli.sidecar.story import Line, Story
from weave_cli.sources.answers import Answers
from weave_client.testing.answers import UNIVERSE, gossip_status, ipam_status, router_status
from weave_kubernetes.migration import ANNOTATION, LABEL
from weave_kubernetes.taints import NOT_READY, parse_key
from weave_kubernetes.testing.fixtures import server
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

__all__ = ["server"]

NODE = "/api/v1/nodes/n1"
OTHER, OURS = {"key": "other", "effect": "NoExecute"}, {"key": NOT_READY, "effect": "NoSchedule"}
AGENTS = {"spec": {"template": {"spec": {"containers": [{"name": "weave"}]}}}}

FIRST, SECOND = (
    {"key": f"example.com/{name}", "value": "weave-net.io", "effect": "NoSchedule"}
    for name in ("first", "second")
)


def answers():
    return Answers(gossip_status(), ipam_status(), router_status())


def test_story_has_the_facts_of_the_node():
    told = "\n".join(line.text for line in Story().news(answers(), ""))

    assert f"Our name is {gossip_status().name}" in told
    assert UNIVERSE in told
    assert "Encryption of pod traffic" in told
    assert all(f"->[{path.peer}(" in told for path in router_status().paths)
    assert f"MTU {router_status().paths[0].mtu}" in told
    assert told.endswith("ready: pods can be added")


def test_story_tells_only_what_changes():
    story, later = Story(), answers()
    story.news(answers(), "")
    later.router.paths[0].rtt_s += 1

    assert story.news(later, "") == []
    assert story.news(Answers(), "npc is down") == [Line("not ready: npc is down", is_warning=True)]
    later.router.paths[0].mtu = 1300
    path, verdict = story.news(later, "")
    assert "MTU 1300" in path.text
    assert verdict == Line("ready: pods can be added")


async def test_taint_comes_and_goes_beside_others(server):
    await server.put(NODE, {"spec": {"taints": [OTHER]}})
    scheduling = Scheduling(server.client(), "n1", "ns")
    task = asyncio.create_task(scheduling.run())

    scheduling.keep_pods_away(is_wanted=True)
    await eventually(lambda: server.objects[NODE]["spec"]["taints"] == [OTHER, OURS])
    scheduling.keep_pods_away(is_wanted=False)
    await eventually(lambda: OURS not in server.objects[NODE]["spec"]["taints"])
    await cancel_until_done(task)

    assert server.objects[NODE]["spec"]["taints"] == [OTHER]


@pytest.mark.parametrize("is_wanted", [True, False])
@pytest.mark.parametrize(("former", "own"), [(OURS, FIRST), (FIRST, SECOND), (FIRST, OURS)])
async def test_taint_of_a_former_key_does_not_stay(server, former, own, is_wanted):
    await server.put(NODE, {"spec": {"taints": [OTHER, former]}})
    scheduling = Scheduling(server.client(), "n1", "ns", key=own["key"])
    task = asyncio.create_task(scheduling.run())

    scheduling.keep_pods_away(is_wanted)

    await eventually(lambda: server.objects[NODE]["spec"]["taints"] == [OTHER, *[own] * is_wanted])
    await cancel_until_done(task)


@pytest.mark.parametrize("following", [FIRST, SECOND, OURS])
async def test_agent_leaves_the_key_that_the_next_one_knows(server, following):
    """One of the last release knows only the default, and has no variable for it."""
    await server.put(NODE, {"spec": {"taints": [FIRST]}})
    env = [{"name": "WEAVE_KUBE_NOT_READY_TAINT", "value": following["key"]}] * (following != OURS)
    spec = {"template": {"spec": {"containers": [{"name": "weave", "env": env}]}}}
    await server.put("/apis/apps/v1/namespaces/ns/daemonsets/weave-net", {"spec": spec})

    await Scheduling(server.client(), "n1", "ns", key=FIRST["key"]).hand_over()

    assert server.objects[NODE]["spec"]["taints"] == [following]


async def test_startup_taint_that_an_autoscaler_adds_late_goes_soon(server, monkeypatch):
    monkeypatch.setattr(module, "_FIRST_RECHECK_S", 0.01)
    await server.put(NODE, {"spec": {"taints": [OURS]}})
    scheduling = Scheduling(server.client(), "n1", "ns")
    task = asyncio.create_task(scheduling.run())
    scheduling.keep_pods_away(is_wanted=False)
    await eventually(lambda: not server.objects[NODE]["spec"]["taints"])

    await server.put(NODE, {"spec": {"taints": [OURS]}})

    await eventually(lambda: not server.objects[NODE]["spec"]["taints"])
    await cancel_until_done(task)


@pytest.mark.parametrize(
    "key", ["", "a b", "a/b/c", "a=b:NoSchedule", "node.kubernetes.io/not-ready"]
)
def test_key_that_is_invalid_or_belongs_to_kubernetes_is_refused(key):
    with pytest.raises(ValueError, match="expected"):
        parse_key(key)


@pytest.mark.parametrize("before", [[], [OURS]])
@pytest.mark.parametrize(("container", "left"), [("weave", [OURS]), (None, [])])
async def test_taint_stays_only_for_an_agent_that_removes_it(server, before, container, left):
    await server.put(NODE, {"spec": {"taints": before}})
    if container:
        spec = {"template": {"spec": {"containers": [{"name": container}]}}}
        await server.put("/apis/apps/v1/namespaces/ns/daemonsets/weave-net", {"spec": spec})

    await Scheduling(server.client(), "n1", "ns").hand_over()

    assert server.objects[NODE]["spec"]["taints"] == left


@pytest.mark.parametrize(
    ("is_migrating", "label", "annotation", "left"),
    [
        (True, "", "", []),
        (True, "true", "waiting: why", []),
        (True, "true", "switched", [OURS]),
        (False, "", "beside", []),
        (False, "", "finishing: why", []),
        (False, "true", "finishing: why", [OURS]),
    ],
)
async def test_node_on_the_old_network_gets_no_taint(server, is_migrating, label, annotation, left):
    metadata = {"labels": {LABEL: label}, "annotations": {ANNOTATION: annotation}}
    await server.put(NODE, {"metadata": metadata, "spec": {"taints": []}})
    spec = {"template": {"spec": {"containers": [{"name": "weave"}]}}}
    await server.put("/apis/apps/v1/namespaces/ns/daemonsets/next", {"spec": spec})
    scheduling = Scheduling(server.client(), "n1", "ns", "next", is_migrating=is_migrating)

    await scheduling.hand_over()

    assert server.objects[NODE]["spec"]["taints"] == left


@pytest.mark.parametrize(("owns_node", "taints"), [(False, [OTHER]), (None, [OTHER, OURS])])
async def test_node_of_another_network_loses_the_taint_and_an_undecided_one_keeps_it(
    server, owns_node, taints
):
    await server.put(NODE, {"spec": {"taints": [OTHER, OURS]}})
    scheduling = Scheduling(server.client(), "n1", "ns", owns_node=lambda: owns_node)
    await server.put(scheduling.daemon_set, AGENTS)

    await scheduling.hand_over()

    assert server.objects[NODE]["spec"]["taints"] == taints
