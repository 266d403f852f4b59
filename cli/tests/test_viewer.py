"""`kubectl weave` without pods/exec: the real viewer, in front of the real service `remote`."""

import asyncio
import json
import queue
import socket
import subprocess
import sys

import grpc
import pytest

from cli.tests.test_cluster import cluster, pod
from cli.tests.why_node import REMOTE
from services.remote.tests.place import Place
from weave.gossip.v1 import gossip_pb2
from weave.npc.v1 import npc_pb2
from weave_cli.console.failure import Unusable
from weave_cli.sources.kubectl import Kubectl
from weave_cli.viewer.messages import Question, line
from weave_client.testing import answers
from weave_client.testing.answers import N1, N2

__all__ = ["cluster"]

FORBIDDEN = 'pods "a1" is forbidden: User "eve" cannot create resource "pods/exec"'
# The nodes of these tests listen on a free port.
VIEWER = """
import sys
from weave_cli.web import access
from weave_cli.viewer.__main__ import main
access._PORT = int(sys.argv[2])
main(sys.argv[1], "0")
"""


@pytest.fixture
def refused(cluster):
    """The API server refuses exec. Only n1 and n2 are in the cluster."""

    def refuse(_):
        raise Unusable(f"kubectl exec: {FORBIDDEN}")

    cluster.answer = refuse
    gone = ("a3", "n3", "n4")
    cluster.objects[:] = [each for each in cluster.objects if each["metadata"]["name"] not in gone]
    for each in cluster.objects:
        each["status"]["hostIP"] = "127.0.0.1"
    return cluster


@pytest.fixture
async def viewer(node, tmp_path):
    """The port of a viewer with a certificate that only reads."""
    place = Place(node, tmp_path)
    async with place.serving(answers_why=True):
        place.certificates("page")
        words = sys.executable, "-c", VIEWER, tmp_path / "page", place.address.partition(":")[2]
        process = await asyncio.create_subprocess_exec(*words, stdout=subprocess.PIPE)
        yield int((await process.stdout.readline()).rpartition(b":")[2])
        process.terminate()
        await process.communicate()


@pytest.fixture
def plugin(refused, viewer, monkeypatch):
    """Runs the plugin in a thread. `kubectl port-forward` leads to the viewer."""
    listed = Kubectl.objects

    def objects(self, kind, namespace="", name="", labels="", fields=""):
        if labels == "app=next-viewer":
            return [pod("next-viewer-0", "n1", "net")]
        return listed(self, kind, namespace, name, labels)

    def forward(_, *words, on_line):
        assert words[:2] == ("port-forward", "next-viewer-0")
        on_line(f"Forwarding from 127.0.0.1:{viewer} -> 6793\n")

    monkeypatch.setattr(Kubectl, "objects", objects)
    monkeypatch.setattr(Kubectl, "run", forward)
    return lambda *words: asyncio.to_thread(refused.run, *words)


async def test_lost_port_forward_is_opened_again(plugin, viewer, monkeypatch):
    forwards = []

    def forward(_, *words, on_line):
        forwards.append(words)
        on_line(f"Forwarding from 127.0.0.1:{viewer} -> 6793\n")
        raise Unusable("lost connection to pod")

    monkeypatch.setattr(Kubectl, "run", forward)

    await plugin("status", "--parallel=1", "--node=n1", "--node=n2")

    assert len(forwards) == 2


async def ask(port, data):
    def read():
        with socket.create_connection(("127.0.0.1", port), 30) as connection:
            connection.sendall(data)
            with connection.makefile("rb") as lines:
                return [json.loads(each) for each in lines]

    return await asyncio.to_thread(read)


@pytest.mark.slow
async def test_status_flows_and_explain_work_without_exec(plugin, weave):
    status = await plugin("status")
    flows = await plugin("flows", "--node=n2")
    explained = await plugin("policy", "explain", "shop/web-1", "10.32.0.5", "80")

    assert "n2: router: route 10.40.0.0/16 on br-x overlaps" in status[1]
    assert flows[1].splitlines()[1].split()[:3] == ["n2", "-", "open"]
    assert weave("policy", "explain", "shop/web-1", "10.32.0.5", "80").out in explained[1]


@pytest.mark.slow
async def test_drops_and_dry_run_work_without_exec(plugin, node, tmp_path):
    (tmp_path / "policy.json").write_text('{"kind": "NetworkPolicy"}')

    drops = await plugin("policy", "drops")
    await plugin("policy", "dry-run", "-n", "shop", "--node=n1", str(tmp_path / "policy.json"))

    assert (drops[0], "ingress denied" in drops[1]) == (0, True)
    [asked] = [request for _, rpc, request in node.requests if rpc == "DryRun"]
    assert "NetworkPolicy" in str(asked)


@pytest.mark.slow
async def test_recorded_dry_run_and_causes_of_drops_work_without_exec(plugin, node, tmp_path):
    (file := tmp_path / "policy.json").write_text('{"kind": "NetworkPolicy"}')
    node.answers["npc", "DryRun"].record.CopyFrom(answers.record())
    node.answers["npc", "DryRun"].record.edges[0].verdict = "denied"
    node.answers["npc", "ListFlows"].flows[0].state = npc_pb2.FLOW_STATE_BLOCKED
    node.answers["npc", "Explain"].allowed = True

    status, text = await plugin("policy", "dry-run", "--recorded", "-nshop", "--node=n1", str(file))

    assert (status, text.startswith("this would have blocked 41 connections")) == (1, True)
    assert "allowed now" in (await plugin("flows", "--dropped", "--node=n1"))[1]


@pytest.mark.slow
@pytest.mark.parametrize(("source", "peer"), [("shop/web-1", N1), (REMOTE, N2)])
async def test_node_of_the_source_runs_why(plugin, pods, source, peer):
    sent = queue.Queue()

    def send(request):
        sent.put(request)
        return gossip_pb2.SendResponse()

    def receive(request):
        question = sent.get(timeout=30)
        answer = json.loads(question.payload) | {"status": 1, "text": f"{question.peer} says no"}
        yield gossip_pb2.ReceiveResponse(source=question.peer, payload=json.dumps(answer).encode())

    def handle(service, rpc, request, context, handle=pods.handle):
        if rpc == "Receive":
            context.send_initial_metadata(())
        return handle(service, rpc, request, context)

    pods.answers |= {("gossip", "Send"): send, ("gossip", "Receive"): receive}
    pods.handle = handle

    status, text = await plugin("why", source, "outside", "80")

    assert (status, f"{peer} says no" in text) == (1, True)


@pytest.mark.slow
async def test_viewer_refuses_all_that_does_not_only_read(viewer, node, tmp_path):
    key = str(tmp_path / "page" / "tls.key")
    questions = {
        "reset --force": "needs pods/exec",
        "policy verify": "needs pods/exec",
        "web --port=0": "needs pods/exec",
        "why a/b c/d --live": "--live needs pods/exec",
        f"policy dry-run {key}": "only from the standard input",
        f"policy dry-run - -f {key}": "only from the standard input",
        "nonsense": "does not know",
    }

    for words, reason in questions.items():
        *_, error, last = await ask(viewer, line(Question("127.0.0.1", words.split())))
        assert (reason in error["err"], last) == (True, {"status": 2}), words
    assert "does not appear" in str(await ask(viewer, line(Question("unix:/x", ["status"]))))
    assert "cannot read" in str(await ask(viewer, b"GET / HTTP/1.1\n"))
    assert node.requests == []


@pytest.mark.slow
async def test_viewer_ends_a_question_at_its_time_limit(viewer):
    parts = await ask(viewer, line(Question("127.0.0.1", ["flows", "-f"], timeout_s=1)))

    assert parts[-1] == {"err": "no answer in 1 s\n", "status": 2}


@pytest.mark.parametrize(
    ("answers_why", "topic", "is_sent"),
    [(True, "why-1", True), (True, "inspections", False), (False, "why-1", False)],
)
async def test_reader_may_send_only_questions_of_why(node, tmp_path, answers_why, topic, is_sent):
    place = Place(node, tmp_path)
    node.answers["gossip", "Send"] = gossip_pb2.SendResponse()

    async with place.serving(answers_why=answers_why), place.client("bob") as bob:
        code = await bob.gossip.Send(gossip_pb2.SendRequest(peer=N2, topic=topic)).code()

    assert code == (grpc.StatusCode.OK if is_sent else grpc.StatusCode.PERMISSION_DENIED)


def test_status_without_any_right_shows_what_the_api_server_knows(refused):
    status, text = refused.run("status")

    assert status == 2
    assert text.splitlines()[1].split() == ["n1", "ready", "n1", "-", "-", "-"]
    assert "The API server knows of no problem." in text
    assert text.count('"pods/exec"') == text.count("web.viewer=true") == 1


def test_status_from_the_api_server_names_its_problems(refused):
    agent = refused.objects[0]
    agent["status"]["conditions"] = []
    agent["status"]["containerStatuses"][0] |= {
        "ready": False,
        "state": {"waiting": {"reason": "CrashLoopBackOff"}},
    }
    down = {"type": "NetworkUnavailable", "status": "True", "message": "no tunnel works"}
    next(each for each in refused.objects if each["metadata"]["name"] == "n2")["status"] = {
        "conditions": [down]
    }

    status, text = refused.run("status")

    assert status == 1
    assert "n1: its agent is not ready (weave: CrashLoopBackOff)" in text
    assert "n2: its Node says NetworkUnavailable: no tunnel works" in text
