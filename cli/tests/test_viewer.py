"""`kubectl weave` without pods/exec: the real viewer, in front of the real service `remote`."""

import asyncio
import contextlib
import socket
import subprocess
import sys
import threading

import grpc
import pytest

from cli.tests.test_cluster import cluster, failing, pod
from cli.tests.test_dry_run import POLICY
from cli.tests.why_node import WEB
from services.remote.tests.place import Place
from weave.diagnosis.v1.diagnosis_pb2 import WhyRequest
from weave.diagnosis.v1.diagnosis_pb2_grpc import add_DiagnosisServicer_to_server
from weave.gossip.v1 import gossip_pb2
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2
from weave_cli.carrier.channel import Stream
from weave_cli.console.failure import Unusable
from weave_cli.sidecar.servicer import Servicer
from weave_cli.sources.kubectl import Kubectl
from weave_client import Node, ServiceError, errors_of
from weave_client.testing import answers
from weave_client.testing.answers import N2
from weave_runtime.rpc.server import Server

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
    cluster.reach = failing("all", f"kubectl exec: {FORBIDDEN}")
    gone = ("a3", "n3", "n4")
    cluster.objects[:] = [each for each in cluster.objects if each["metadata"]["name"] not in gone]
    for each in cluster.objects:
        each["status"]["hostIP"] = "127.0.0.1"
    return cluster


@contextlib.asynccontextmanager
async def diagnosing(node):
    """Serves as the container `weave` does. The mesh has no route to a peer."""
    node.answers["gossip", "Receive"] = []
    node.fail("gossip", "Send", grpc.StatusCode.NOT_FOUND, "no route")
    server = Server(node.run_dir / "diagnosis" / "api.sock", ready=lambda: "")
    server.add(add_DiagnosisServicer_to_server, Servicer(node.run_dir))
    async with server:
        yield


@pytest.fixture
async def viewer(node, tmp_path):
    """The port of a viewer with a certificate that only reads."""
    place = Place(node, tmp_path)
    async with place.serving(answers_why=True), diagnosing(node):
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

    await plugin("policy", "staged", "--parallel=1", "--node=n1", "--node=n2")

    assert len(forwards) == 2


async def ask(port, question, host="127.0.0.1", limit_s=None):
    """Returns the error of a question that the viewer carries."""

    def refused():
        with (
            socket.create_connection(("127.0.0.1", port), 30) as connection,
            connection.makefile("rb") as reader,
            Stream(reader, connection.makefile("wb"), host, limit_s).node() as node,
            pytest.raises(ServiceError) as error,
            errors_of("viewer"),
        ):
            question(node)
        return error.value

    return await asyncio.to_thread(refused)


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
    (tmp_path / "policy.json").write_text(POLICY)

    drops = await plugin("policy", "drops")
    await plugin("policy", "dry-run", "-n", "shop", "--node=n1", str(tmp_path / "policy.json"))

    assert (drops[0], "ingress denied" in drops[1]) == (0, True)
    [asked] = [request for _, rpc, request in node.requests if rpc == "DryRun"]
    assert "NetworkPolicy" in str(asked)


@pytest.mark.slow
async def test_recorded_dry_run_and_causes_of_drops_work_without_exec(plugin, node, tmp_path):
    (file := tmp_path / "policy.json").write_text(POLICY)
    node.answers["npc", "DryRun"].record.CopyFrom(answers.record())
    node.answers["npc", "DryRun"].record.edges[0].verdict = "denied"
    node.answers["npc", "ListFlows"].flows[0].state = npc_pb2.FLOW_STATE_BLOCKED
    node.answers["npc", "ListFlows"].flows[0].verdict = "allowed"

    status, text = await plugin("policy", "dry-run", "--recorded", "-nshop", "--node=n1", str(file))

    assert (status, text.startswith("this would have blocked 41 connections")) == (1, True)
    assert "allowed now" in (await plugin("flows", "--dropped", "--node=n1"))[1]


@pytest.mark.slow
async def test_why_and_parts_of_status_work_without_exec(plugin, pods, weave):
    own = weave("why", WEB, "outside", "80")

    status, text = await plugin("why", WEB, "outside", "80", "--node=n1")

    assert (status, own.out in text) == (own.status, True)
    assert weave("status", "ipam").out in (await plugin("status", "ipam"))[1]


@pytest.mark.slow
async def test_viewer_refuses_all_that_its_role_does_not_give(viewer, node):
    questions = [
        lambda node: node.router.Reset(router_pb2.ResetRequest()),
        lambda node: node.npc.Verify(npc_pb2.VerifyRequest()),
        lambda node: node.allocations(),
        lambda node: node.diagnosis.Why(WhyRequest(live=True)),
    ]

    errors = [await ask(viewer, each) for each in questions]

    assert {each.code for each in errors} == {grpc.StatusCode.PERMISSION_DENIED}
    assert "needs pods/exec" in errors[0].reason
    assert "does not appear" in str(await ask(viewer, Node.paths, host="unix:/x"))
    assert node.requests == []


@pytest.mark.slow
async def test_viewer_ends_a_call_at_its_time_limit(viewer, node):
    done = threading.Event()
    node.answers["npc", "ListFlows"] = lambda _: done.wait(30) and npc_pb2.ListFlowsResponse()

    error = await ask(viewer, Node.flows, limit_s=0.5)
    done.set()

    assert error.code is grpc.StatusCode.DEADLINE_EXCEEDED


@pytest.mark.parametrize(
    ("answers_why", "is_live", "is_asked"),
    [(True, False, True), (True, True, False), (False, False, False)],
)
async def test_reader_may_ask_only_why_without_live(node, tmp_path, answers_why, is_live, is_asked):
    place = Place(node, tmp_path)

    async with place.serving(answers_why=answers_why), place.client("bob") as bob:
        asked = await bob.diagnosis.Why(WhyRequest(live=is_live)).code()
        sent = await bob.gossip.Send(gossip_pb2.SendRequest(peer=N2, topic="questions-1")).code()

    assert (asked is not grpc.StatusCode.PERMISSION_DENIED) is is_asked
    assert sent is grpc.StatusCode.PERMISSION_DENIED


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
