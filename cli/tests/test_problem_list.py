"""All tools print the same list of problems, with the root cause first."""

from __future__ import annotations

import asyncio
import json
import logging
from dataclasses import replace

import pytest

from weave_cli.cluster import status as cluster_status
from weave_cli.diagnosis.problem_list import problem_list
from weave_cli.diagnosis.summary import summary as node_summary
from weave_cli.sidecar import events, observer
from weave_cli.sidecar.events import LASTS_S, PAUSE_S, Events, Notices
from weave_cli.sources.answers import Answers, ask
from weave_cli.web import problems as web
from weave_cli.web.model import Cluster
from weave_client import Node
from weave_client.testing.answers import router_status
from weave_kubernetes.node_events import EVENTS
from weave_kubernetes.testing.fixtures import server
from weave_model.problem import Problem, Severity
from weave_runtime.problems import problem_file
from weave_runtime.problems.problem_list import WAIT, write_problems
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

__all__ = ["server"]

FLANNEL = Problem("gossip", "other-network", Severity.ERROR, "flannel serves this node", "Move")
WAITS = Problem("ipam", "waiting", Severity.WAITING, "waiting for gossip", WAIT)
SCARCE = Problem("ipam", "range-scarce", Severity.WARNING, "2 to 4 are left", "Widen the range")
CRASH = Problem("router", "exited", Severity.ERROR, "router has exited: no nftables", "Load it")
READY_POD = {"metadata": {}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}


def leave(node, folder, problem):
    node.down(folder)
    (node.run_dir / folder).mkdir(exist_ok=True)
    problem_file.write(node.run_dir / folder, [problem])


@pytest.fixture
def held_back(node):
    """A node that another network serves. Only ipam answers."""
    node.answers["ipam", "GetStatus"].problem_list.extend(write_problems([WAITS]))
    leave(node, "gossip", FLANNEL)
    for folder, service in (("router", "router"), ("npc", "npc"), ("cni", "cni-shim")):
        leave(node, folder, replace(WAITS, service=service))
    return node


def test_status_begins_with_the_network_that_holds_the_node(held_back, weave):
    done = weave("status")

    lines = [line.strip() for line in done.out.strip().splitlines()]
    assert lines[:2] == ["Problem: gossip: flannel serves this node", "Remedy: Move"]
    assert "is this the right folder" not in done.out
    assert done.status == 1


def test_report_and_json_list_only_the_cause_for_which_the_others_wait(held_back, weave):
    listed = json.loads(weave("report").out)["ProblemList"]
    as_json = json.loads(weave("status", "-o", "json").out)["problem_list"]

    assert [each["Service"] for each in listed] == ["gossip"]
    assert listed[0] == {
        "Service": "gossip",
        "Kind": "other-network",
        "Severity": "error",
        "Cause": "flannel serves this node",
        "Remedy": "Move",
    }
    assert [each["cause"] for each in as_json] == [each["Cause"] for each in listed]


@pytest.mark.parametrize(
    ("others", "count"),
    [
        ([replace(WAITS, service="cni-shim")], 1),
        ([CRASH], 1),
        ([SCARCE], 2),
        ([replace(CRASH, kind="leftover")], 2),
        ([replace(WAITS, service="npc", remedy="Let it reach the API server")], 2),
    ],
)
def test_wait_is_listed_only_if_nothing_else_explains_it(others, count):
    assert len(problem_list(Answers(left={"ipam": [WAITS, *others]}))) == count


def test_reason_of_an_exit_comes_before_a_warning(node, weave):
    node.answers["ipam", "GetStatus"].problem_list.extend(write_problems([SCARCE]))
    leave(node, "router", CRASH)

    assert weave("status").out.split("\n")[1].strip() == f"Problem: {CRASH.cause}"


def test_file_of_a_service_that_answers_is_ignored(node):
    problem_file.write(node.run_dir / "router", [CRASH])

    with Node(node.run_dir) as asked:
        assert CRASH not in problem_list(ask(asked, "router"))


def test_cluster_status_prints_the_list_and_no_other_field(node):
    node.answers["ipam", "GetStatus"].problem_list.extend(write_problems([SCARCE]))
    node.answers["router", "GetStatus"].ClearField("problem_list")

    with Node(node.run_dir) as asked:
        summary = cluster_status._summary(node_summary(asked), READY_POD)

    assert summary.problems == ["ipam: 2 to 4 are left. Widen the range"]


def test_published_text_has_the_remedy():
    (own,) = web.to_publish(Answers(problems={"router": "down"}, left={"router": [CRASH]}))

    assert own.text == f"{CRASH.cause}. {CRASH.remedy}"


def test_faults_that_all_nodes_see_are_shown_but_not_published():
    router = router_status()
    path = Problem("router", "path", Severity.WARNING, "path to n3: failed", "Open UDP")
    router.ClearField("problem_list")
    router.problem_list.extend(write_problems([path]))

    assert web.to_publish(Answers(router=router)) == ()
    assert [each.text for each in web.problems(Answers(router=router), Cluster(), {})] == [
        "path to n3: failed. Open UDP"
    ]


async def test_sidecar_logs_the_root_cause_and_writes_it_as_an_event(
    held_back, server, monkeypatch, caplog
):
    monkeypatch.setattr(events, "LASTS_S", 0)
    monkeypatch.setattr(observer, "_START_S", 0)
    monkeypatch.setattr(observer, "_STORY_S", 0.05)
    caplog.set_level(logging.INFO, observer.__name__)
    await server.put("/api/v1/nodes/n1", {"metadata": {"uid": "uid-1"}})

    def written():
        return [item for path, item in server.objects.items() if path.startswith(EVENTS)]

    with Node(held_back.run_dir) as node:
        watching = observer.Observer(node, lambda _: None)
        task = asyncio.create_task(watching.tell_story(Events(server.client(), "n1").tell))
        await eventually(written)
        await cancel_until_done(task)

    (event,) = written()
    assert (event["reason"], event["involvedObject"]["uid"]) == ("WeaveNotReady", "uid-1")
    assert event["message"] == f"weave-net waits, and leaves this node as it is: {FLANNEL}"
    assert event["type"] == "Normal"
    logged = [text for text in caplog.messages if text.startswith("problem: ")]
    assert logged[0] == f"problem: {FLANNEL}"


def reasons(notices, problems, why_not_ready, now):
    return [notice.reason for notice in notices.look(problems, why_not_ready, now)]


def test_notices_report_readiness_once_and_ignore_a_short_restart():
    notices = Notices()

    assert reasons(notices, [], "", 0) == ["WeaveReady"]
    assert reasons(notices, [CRASH], "no", 10) == []
    assert reasons(notices, [], "", 10 + LASTS_S / 2) == []


def test_notices_report_an_unready_node_each_new_root_cause_and_the_recovery():
    notices = Notices()
    notices.look([WAITS], "no", 0)

    assert reasons(notices, [WAITS], "no", LASTS_S) == ["WeaveNotReady"]
    assert reasons(notices, [WAITS], "no", 3 * LASTS_S) == []
    (told,) = notices.look([CRASH, WAITS], "no", 4 * LASTS_S)
    assert told.message.endswith(f"{CRASH}. {WAITS}")
    assert reasons(notices, [], "", 5 * LASTS_S) == ["WeaveReady"]


def test_notices_report_a_lasting_problem_of_a_ready_node_once():
    notices = Notices()
    notices.look([SCARCE, WAITS], "", 0)

    assert reasons(notices, [SCARCE, WAITS], "", LASTS_S - 1) == []
    (told,) = notices.look([SCARCE, WAITS], "", LASTS_S)
    assert (told.reason, told.message) == ("WeaveDataPathProblem", str(SCARCE))
    assert reasons(notices, [SCARCE], "", 2 * PAUSE_S) == []


def test_notices_pause_while_a_cause_keeps_changing():
    notices = Notices()

    told = [t for t in range(0, 1000, 10) if notices.look([replace(SCARCE, cause=f"{t}")], "", t)]

    assert told == [0, LASTS_S, LASTS_S + PAUSE_S]


def test_notices_do_not_repeat_the_one_event_about_lost_policies_on_each_node():
    notices, lost = Notices(), Problem("npc", "policies-lost", Severity.ERROR, "gone", "Apply")
    notices.look([lost], "", 0)

    assert reasons(notices, [lost], "", LASTS_S) == []
