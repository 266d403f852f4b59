"""gRPC calls over `kubectl exec`, with the real program at the node's end."""

import io
import os
import sys

import grpc
import pytest
from google.protobuf.message import DecodeError

from cli.tests.carrying import carried
from weave.diagnosis.v1.carrier_pb2 import Question
from weave_cli.carrier import frames
from weave_cli.console.failure import Unusable
from weave_cli.sources.kubectl import Kubectl
from weave_client import Node, NotAnswering, NotFound

# It runs what follows `-- python3`, and reports its status as kubectl does.
KUBECTL = """#!/bin/sh
[ "$1" = exec ] || exit 0
while [ "$1" != python3 ]; do shift; done
shift
{program} "$@"
status=$?
echo "command terminated with exit code $status" >&2
exit $status
"""


@pytest.fixture
def ask(node, tmp_path, monkeypatch):
    def ask(question, program=sys.executable, timeout_s=60):
        (tmp_path / "kubectl").write_text(KUBECTL.format(program=program))
        (tmp_path / "kubectl").chmod(0o755)
        return Kubectl().ask(["pod"], question, timeout_s)

    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("WEAVE_RUN_DIR", str(node.run_dir))
    return ask


def test_answers_are_those_of_the_node(ask, node):
    def question(services):
        return services.record(), services.flows(), services.paths()

    with Node(node.run_dir) as own:
        assert ask(question) == question(own)


def test_older_agent_gets_one_message(ask, tmp_path):
    (tmp_path / "old" / "weave_cli").mkdir(parents=True)
    old = f"PYTHONPATH={tmp_path / 'old'} {sys.executable} -S"

    with pytest.raises(Unusable, match=r"^its agent is older than this command: upgrade"):
        ask(Node.paths, old)


@pytest.mark.parametrize(
    ("program", "cause"),
    [
        ("echo 'pods \"a1\" not found' >&2; false", 'kubectl exec: pods "a1" not found'),
        ("exec yes --", "kubectl exec: exit status"),
        ("exec sleep 600 #", "no answer in 0.5 s"),
    ],
)
def test_exec_without_answers_names_its_cause(ask, program, cause):
    with pytest.raises(Unusable, match=cause):
        ask(Node.paths, program, timeout_s=0.5 if "sleep" in program else 60)


def test_errors_are_those_of_the_node(node):
    node.fail("npc", "Explain", grpc.StatusCode.NOT_FOUND, "no such pod")
    node.down("router")

    with carried(node.run_dir) as services:
        with pytest.raises(NotFound, match=r"^npc: no such pod$"):
            services.explain("a/b", "c/d")
        with pytest.raises(NotAnswering, match=r"^router does not answer: no process listens"):
            services.paths()


def test_watch_loses_nothing_while_its_reader_makes_other_calls(node):
    node.answers["npc", "WatchFlows"] *= 50
    for number, each in enumerate(told := list(map(_copy, node.answers["npc", "WatchFlows"]))):
        each.left_out = number
    node.answers["npc", "WatchFlows"] = told

    with carried(node.run_dir) as services:
        found = [
            (each.left_out, bool(services.paths()))
            for _, each in zip(told, services.watch_flows(), strict=False)
        ]

    assert found == [(number, True) for number in range(50)]


def _copy(message):
    return type(message).FromString(message.SerializeToString())


def test_message_above_the_limit_is_refused_before_it_is_read():
    stream = io.BytesIO(b"GET / HTTP/1.1")

    with pytest.raises(DecodeError, match="more than 16 MiB"):
        frames.read(stream, Question)
    assert stream.tell() == 4
