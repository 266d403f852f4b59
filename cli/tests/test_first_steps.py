"""What a newcomer types, and names that are not harmless."""

import io
import json
import runpy
from functools import partial
from pathlib import Path

import pytest

from weave.cni.v1 import cni_pb2
from weave.ipam.v1 import ipam_pb2
from weave_cli.console import retired, terminal
from weave_client import Node


def has(node, **workload):
    allocation = {"key": {"container_id": "netns-x"}, "workload": workload}
    node.answers["ipam", "List"] = ipam_pb2.ListResponse(allocations=[allocation])


def test_no_command_lists_all(weave):
    assert weave().err == weave("help").out


def test_help_takes_a_command(weave):
    assert weave("help", "policy", "dry-run").out.startswith("usage: weave policy dry-run")
    assert "unknown command" in weave("help", "nosuch").err


def test_an_unknown_option_leads_to_the_help_of_its_command(weave):
    assert "`weave policy dry-run --help`" in weave("policy", "dry-run", "--nosuch").err


def test_ps_finds_the_name_of_an_attach(weave, node):
    has(node, name="web_1")

    assert weave("ps", "web_1").out.startswith("netns-x")
    assert "no container 'web_2'" in weave("ps", "web_2").err


def test_ps_prints_names_as_text_and_json_keeps_them(weave, node):
    has(node, namespace="a", name="b\x1b[2J\nc")

    assert weave("ps").out == "netns-x - a/b?[2J?c\n"
    assert json.loads(weave("ps", "-o", "json").out)[0]["name"] == "b\x1b[2J\nc"


def test_output_has_no_controls_and_fits_any_locale():
    stream = io.TextIOWrapper(io.BytesIO(), "ascii")

    terminal.say("ü\x1b\u202e\n", stream)

    assert stream.buffer.getvalue() == b"\\xfc??\n\n"


def test_detach_says_that_nothing_was_attached(weave, node):
    node.answers["cni", "Detach"] = cni_pb2.DetachResponse()

    done = weave("detach", "/no/such")

    assert (done.status, done.out) == (0, "")
    assert "nothing was detached" in done.err


@pytest.mark.parametrize("part", [(), ("peers",)])
def test_status_has_json(weave, part):
    found = json.loads(weave("status", *part, "-o", "json").out)

    assert found["gossip"]["name"] in weave("status").out
    assert found["problems"] == {}


def test_the_csv_example_writes_no_formula(node, monkeypatch, capsys):
    has(node, namespace="=1+2", name="\x1b")
    monkeypatch.setattr("weave_client.Node", partial(Node, node.run_dir))

    runpy.run_path(str(Path(__file__).parents[2] / "examples/allocations_to_csv.py"))

    assert capsys.readouterr().out.splitlines()[1].startswith("'=1+2/?,")


def test_the_manual_answers_each_retired_command():
    page = (
        (Path(__file__).parents[2] / "docs/from-weave-net.md").read_text().replace("`weave ", "`")
    )

    assert [command for command in retired._COMMANDS if f"`{command}`" not in page] == []
