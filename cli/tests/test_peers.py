"""Questions that a node passes on, and the problems that it publishes."""

import asyncio
import queue
from types import SimpleNamespace

import pytest

from cli.tests.why_node import OF_N3, REMOTE, answer_of_n2, item
from weave.diagnosis.v1 import diagnosis_pb2
from weave.diagnosis.v1.carrier_pb2 import Answer, Question
from weave.gossip.v1 import gossip_pb2 as pb
from weave.npc.v1 import npc_pb2
from weave.router.v1.inspection_pb2 import InspectionAnswer, InspectionQuestion
from weave_cli.diagnosis.summary import summaries
from weave_cli.sidecar import peers
from weave_cli.sources import mesh
from weave_cli.sources.answers import Answers
from weave_cli.web.model import Cluster, Problem
from weave_cli.web.problems import Published, problems
from weave_client import AsyncNode, Node
from weave_client.testing.answers import N2, gossip_status
from weave_runtime.testing.waiting import eventually


def payloads(node, name):
    return [request.payload for _, rpc, request in node.requests if rpc == name]


def test_why_prints_the_answer_of_the_source_node(pods, weave, monkeypatch):
    monkeypatch.setattr(mesh, "os", SimpleNamespace(urandom=bytes))
    told = diagnosis_pb2.WhyResponse(
        verdict="VERDICT_FAILS", connection="it", conclusion=["fails\x1b"]
    )
    answer = Answer(response=told.SerializeToString(), end=Answer.End())
    answer_of_n2(pods, monkeypatch, answer.SerializeToString())

    done = weave("why", REMOTE, OF_N3, "80")

    assert (done.status, done.out) == (1, "n2 answers:\nit\n\n\nfails?\n")
    assert [weave("why", flag, REMOTE, OF_N3).status for flag in ("--here", "--live")] == [2, 2]


def test_why_knows_attached_containers_of_all_nodes(pods, weave, monkeypatch):
    near, far = item("web_1", "10.32.0.7"), item("db_1", REMOTE)
    near.attachment.workload.namespace = far.attachment.workload.namespace = ""
    pods.answers["router", "ListAttachments"].items.append(near)
    answer_of_n2(pods, monkeypatch, InspectionAnswer(item=far).SerializeToString())

    assert "from web_1 (10.32.0.7) to node n1" in weave("why", "web_1", "n1").out
    assert REMOTE in weave("why", "web_1", "db_1").out
    assert InspectionQuestion.FromString(payloads(pods, "Send")[0]).pod == "/db_1"


def question(number, method, request):
    asked = Question(id=number, method=method, request=request.SerializeToString())
    return asked.SerializeToString()


@pytest.mark.slow
async def test_peer_gets_a_summary_and_one_why_at_a_time_and_nothing_else(pods):
    why = diagnosis_pb2.WhyRequest(
        source="shop/web", destination="shop/db", port="53/UDP", live=True
    )
    messages = [
        b"\xff",
        *(question(number, mesh.WHY, why) for number in (1, 2)),
        question(3, "/weave.npc.v1.Npc/ReadRecord", npc_pb2.ReadRecordRequest()),
        question(4, mesh.SUMMARY, diagnosis_pb2.GetSummaryRequest()),
    ]
    once = iter([[pb.ReceiveResponse(source=N2, payload=each) for each in messages]])
    pods.answers["gossip", "Receive"] = lambda _: next(once, [])
    pods.answers["gossip", "Send"] = pb.SendResponse()
    pods.answers["gossip", "Publish"] = pb.PublishResponse()

    serving = asyncio.create_task(peers.serve(pods.run_dir))
    await eventually(lambda: len(payloads(pods, "Send")) == 5 and payloads(pods, "Publish"))
    serving.cancel()
    await asyncio.wait([serving])

    answers = {each.id: each for each in map(Answer.FromString, payloads(pods, "Send"))}
    assert "from shop/web" in diagnosis_pb2.WhyResponse.FromString(answers[1].response).connection
    traces = [request for _, rpc, request in pods.requests if rpc == "TraceConnection"]
    assert {each.withheld for each in traces} == {True}
    assert "try again" in answers[2].end.details
    assert (answers[3].end.details, answers[3].response) == ("a peer may not ask that", b"")
    assert diagnosis_pb2.GetSummaryResponse.FromString(answers[4].response).summary.peers == 2
    assert b"br-x overlaps" in payloads(pods, "Publish")[0]


def test_silent_peers_do_not_keep_the_others_from_being_asked(node, monkeypatch):
    monkeypatch.setattr(mesh, "_SILENCE_S", 0.01)
    node.answers |= {("gossip", "Send"): pb.SendResponse(), ("gossip", "Receive"): []}

    with Node(node.run_dir) as services:
        told = list(mesh.ask(services, map(str, range(100)), mesh.SUMMARY, Answer()))

    assert (told, len(payloads(node, "Send"))) == ([], 100)


def test_why_names_a_node_that_is_too_old_to_answer(pods, weave, monkeypatch):
    monkeypatch.setattr(mesh, "_SILENCE_S", 0.01)
    answer_of_n2(pods, monkeypatch, b"")
    for peer in pods.answers["gossip", "GetStatus"].peers:
        peer.software_version = "0.4.0"

    assert "on n2, whose agent is older than this command" in weave("why", REMOTE, OF_N3).err


async def test_clients_learn_why_gossip_has_never_started(node):
    node.down("gossip")
    serving = asyncio.create_task(peers.serve(node.run_dir))
    await eventually((node.run_dir / "diagnosis" / "api.sock").exists)

    async with AsyncNode(node.run_dir) as services:
        told = await services.diagnosis.GetSummary(diagnosis_pb2.GetSummaryRequest())
    serving.cancel()
    await asyncio.wait([serving])

    assert (told.summary.problems[0].service, told.summary.ready) == ("gossip", False)


def test_summaries_of_many_peers_come_in_turns_and_leave_out_doubtful_ones(node, monkeypatch):
    monkeypatch.setattr(mesh, "_SILENCE_S", 0.5)
    names = {f"{number:012x}": f"m{number}" for number in range(200)} | {"twin": "m7"}
    status = pb.GetStatusResponse(name="own", nickname="n1")
    for peer, name in names.items():
        status.peers.add(name=peer, nickname=name, reachable=name != "m8")
    sent, unanswered = queue.Queue(), []

    def send(request):
        sent.put(request)
        unanswered.append(sent.qsize())
        return pb.SendResponse()

    def answer(_):
        for _ in range(198):
            request = sent.get(timeout=30)
            told = diagnosis_pb2.GetSummaryResponse(summary={"version": names[request.peer]})
            number = Question.FromString(request.payload).id
            reply = Answer(id=number, response=told.SerializeToString(), end=Answer.End())
            source = "stranger" if names[request.peer] == "m9" else request.peer
            yield pb.ReceiveResponse(source=source, payload=reply.SerializeToString())

    def handle(service, rpc, request, context, handle=node.handle):
        if rpc == "Receive":
            context.send_initial_metadata(())
        return handle(service, rpc, request, context)

    node.answers |= {("gossip", "Send"): send, ("gossip", "Receive"): answer}
    node.answers["gossip", "GetStatus"], node.handle = status, handle

    with Node(node.run_dir) as services:
        found = dict(summaries(services, {"n1", *names.values()}))

    assert {*names.values(), "n1"} - found.keys() == {"m7", "m8", "m9"}
    assert all(each.version == name for name, each in found.items() if name != "n1")
    assert max(unanswered) <= 48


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
