"""Questions that a node passes on, and the problems that it publishes."""

import asyncio
import json
from types import SimpleNamespace

import pytest

from cli.tests.why_node import OF_N3, REMOTE, answer_of_n2, item
from weave.gossip.v1 import gossip_pb2 as pb
from weave.npc.v1 import npc_pb2
from weave.router.v1.inspection_pb2 import InspectionAnswer, InspectionQuestion
from weave_cli.diagnosis.why import passing
from weave_cli.sidecar import peers
from weave_cli.sources.answers import Answers
from weave_cli.web.model import Cluster, Problem
from weave_cli.web.problems import Published, problems
from weave_client.testing.answers import N2, gossip_status
from weave_runtime.testing.waiting import eventually


def payloads(node, name):
    return [request.payload for _, rpc, request in node.requests if rpc == name]


def test_why_prints_the_answer_of_the_source_node(pods, weave, monkeypatch):
    monkeypatch.setattr(passing, "os", SimpleNamespace(urandom=lambda _: b""))
    answer_of_n2(pods, monkeypatch, rb'{"id":"","status":1,"text":"it\nfails\u001b"}')

    done = weave("why", REMOTE, OF_N3, "80")

    assert (done.status, done.out) == (1, "n2 answers:\nit\nfails?\n")
    assert [weave("why", flag, REMOTE, OF_N3).status for flag in ("--here", "--live")] == [2, 2]


def test_why_knows_attached_containers_of_all_nodes(pods, weave, monkeypatch):
    near, far = item("web_1", "10.32.0.7"), item("db_1", REMOTE)
    near.attachment.workload.namespace = far.attachment.workload.namespace = ""
    pods.answers["router", "ListAttachments"].items.append(near)
    answer_of_n2(pods, monkeypatch, InspectionAnswer(item=far).SerializeToString())

    assert "from web_1 (10.32.0.7) to node n1" in weave("why", "web_1", "n1").out
    assert REMOTE in weave("why", "web_1", "db_1").out
    assert InspectionQuestion.FromString(payloads(pods, "Send")[0]).pod == "/db_1"


@pytest.mark.slow
async def test_node_answers_one_question_at_a_time_and_takes_no_option(pods):
    asked = [{"id": each, "source": "n1", "destination": "n2", "port": "--live"} for each in "ab"]
    messages = [b"\xff", *(json.dumps(each).encode() for each in asked)]
    once = iter([[pb.ReceiveResponse(source=N2, payload=each) for each in messages]])
    pods.answers["gossip", "Receive"] = lambda _: next(once, [])
    pods.answers["gossip", "Send"] = pb.SendResponse()
    pods.answers["gossip", "Publish"] = pb.PublishResponse()

    serving = asyncio.create_task(peers.serve(pods.run_dir))
    await eventually(lambda: len(payloads(pods, "Send")) == 3 and payloads(pods, "Publish"))
    serving.cancel()
    await asyncio.wait([serving])

    answers = {each["id"]: each["text"] for each in map(json.loads, payloads(pods, "Send"))}
    assert "'--live' is not a port" in answers["a"]
    assert "try again" in answers["b"]
    assert b"br-x overlaps" in payloads(pods, "Publish")[0]


async def test_agent_publishes_problems_of_gossip_without_a_list_of_all_peers(pods):
    pods.answers["gossip", "GetStatus"] = status = pb.GetStatusResponse()
    status.problem_list.add(service="gossip", cause="a twin has our name")
    published = []

    async def note(request, timeout):
        published.append(request.payload)

    task = asyncio.create_task(
        peers._publish(SimpleNamespace(Publish=note, Withdraw=note), pods.run_dir)
    )
    await eventually(lambda: published)
    task.cancel()
    await asyncio.wait([task])

    asked = [each for *call, each in pods.requests if call == ["gossip", "GetStatus"]]
    assert [each.without_peers for each in asked] == [True]
    assert b"a twin has our name" in published[0]


async def test_agent_says_in_the_mesh_that_its_npc_is_away_until_it_is_back(pods, monkeypatch):
    away, back = Answers(problems={"npc": "no answer"}), Answers(npc=npc_pb2.GetStatusResponse())
    script, said = [away, away, back, away, away, away, away], []
    monkeypatch.setattr(peers, "PERIOD_S", 0.001)
    monkeypatch.setattr(peers, "ask", lambda *_, **__: script.pop(0) if script else back)

    async def note(request, timeout):
        if request.topic == "pods":
            said.append((type(request).__name__, request.key, len(script)))

    task = asyncio.create_task(
        peers._publish(SimpleNamespace(Publish=note, Withdraw=note), pods.run_dir)
    )
    await eventually(lambda: len(said) == 3)
    task.cancel()
    await asyncio.wait([task])

    assert said == [
        ("WithdrawRequest", "npc-away", 4),
        ("PublishRequest", "npc-away", 1),
        ("WithdrawRequest", "npc-away", 0),
    ]


@pytest.mark.parametrize(("build", "text"), [("2", "npc: it waits"), ("3", "does not report")])
def test_page_shows_problems_of_the_build_that_a_node_runs(build, text):
    gossip = gossip_status()
    for peer in gossip.peers:
        peer.software_version = "2"
    published = {N2: Published(build, (Problem("npc", "it waits"),))}

    found = problems(Answers(gossip), Cluster(), published)

    assert [text in each.text for each in found if each.part == "n2"] == [True]
