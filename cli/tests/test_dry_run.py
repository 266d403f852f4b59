"""`weave policy dry-run`: it reads files and prints differences."""

from __future__ import annotations

import io
import json
from pathlib import Path

import grpc
import pytest

from cli.tests.command import Weave
from weave.npc.v1 import npc_pb2
from weave_client.testing.answers import BLOCKED
from weave_client.testing.node import FakeNode

POLICY = """\
kind: Service
---
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db, creationTimestamp: 2024-03-05T01:02:03Z}
"""
ALIASES = "a: &a0 x\n" + "".join(f"a{n}: &a{n + 1} [{f'*a{n},' * 10}]\n" for n in range(7))


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "policies.yaml"
    path.write_text(POLICY)
    return path


def test_dry_run_lists_differences_and_running_connections(weave: Weave, file: Path) -> None:
    done = weave("policy", "dry-run", str(file))

    reason = "ingress denied: NetworkPolicy shop/db selects the destination, and no rule allows it"
    assert done.status == 1
    assert done.out.splitlines() == [
        "NetworkPolicy shop/db: new",
        "note: document 1: Service is not a policy and is left out",
        "",
        "pairs of pods: 5 would lose connections, 0 would gain connections",
        "would be DENIED: all but TCP 80 from shop/web to shop/db",
        "    now:  ingress allowed: no policy decides",
        f"    then: {reason}",
        "3 more differences; --limit lists more",
        "",
        "running connections of node n1, and of no other node:",
        f"2 would END: {BLOCKED}",
        f"    then: {reason}",
    ]


def test_dry_run_sends_each_document_with_its_place(
    node: FakeNode, weave: Weave, file: Path
) -> None:
    weave("policy", "dry-run", str(file), "--delete", "-n", "shop", "--limit", "5")

    [(_, _, request)] = node.requests
    assert [each.place for each in request.documents] == [f"{file}: document {n}" for n in (1, 3)]
    assert json.loads(request.documents[1].object)["metadata"]["name"] == "db"
    assert (request.delete, request.namespace, request.limit) == (True, "shop", 5)


def test_dry_run_reads_standard_input(
    node: FakeNode, weave: Weave, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(POLICY.encode("utf-16"))))

    assert weave("policy", "dry-run", "-").status == 1
    assert len(node.requests[0][2].documents) == 2


def test_dry_run_succeeds_where_nothing_changes(node: FakeNode, weave: Weave, file: Path) -> None:
    node.answers["npc", "DryRun"] = npc_pb2.DryRunResponse(
        policies=["NetworkPolicy shop/db: unchanged"], node="n1"
    )

    done = weave("policy", "dry-run", str(file))

    assert done.status == 0
    assert "no verdict would change" in done.out
    assert "node n1: no verdict would change" in done.out


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (b"a: [", "policies.yaml: document 1: line 2: did not find expected node"),
        (b"kind: A\n---\na: b: c", "policies.yaml: document 2: line 3: mapping values are not"),
        (b"\x00", "policies.yaml: line 1: character 0x00: special characters"),
        (b"&a [*a]", "policies.yaml: document 1: line 1: no anchor &a"),
        (b"a: {{ b }}", "if this is a template, render it first"),
        pytest.param(b"[" * 200, "more than 100 levels", id="deep"),
        pytest.param(bytes(9 << 20), "more than 8 MiB", id="large"),
        pytest.param(ALIASES.encode(), "with aliases expanded", id="aliases"),
        (None, "policies.yaml: No such file or directory"),
    ],
)
def test_dry_run_of_a_file_that_is_not_yaml_names_the_line(
    weave: Weave, tmp_path: Path, text: bytes | None, message: str
) -> None:
    path = tmp_path / "policies.yaml"
    if text is not None:
        path.write_bytes(text)

    done = weave("policy", "dry-run", str(path))

    assert (done.status, done.out) == (2, "")
    assert message in done.err
    assert done.err.count("\n") == 1


def test_dry_run_names_the_file_where_the_service_refuses_a_document(
    node: FakeNode, weave: Weave, file: Path
) -> None:
    text = f"{file}: document 3: spec.ingress: Expected `array`"
    node.fail("npc", "DryRun", grpc.StatusCode.INVALID_ARGUMENT, text)

    done = weave("policy", "dry-run", str(file))

    assert (done.status, done.err) == (2, f"ERROR: {text}\n")


@pytest.mark.parametrize(("flags", "count"), [((), 4), (("-R",), 6)])
def test_dry_run_takes_files_and_folders(node, weave, file, flags, count):
    (file.parent / "README.md").write_text("[")
    (file.parent / "below").mkdir()
    (file.parent / "below/more.yml").write_text(POLICY)

    weave("policy", "dry-run", *flags, "-f", str(file), str(file.parent))

    assert len(node.requests[0][2].documents) == count


def test_dry_run_does_not_send_the_secrets_of_a_file(node, weave, file):
    file.write_text("kind: List\nitems: [{kind: Secret, stringData: {a: hidden}}]")

    weave("policy", "dry-run", str(file))

    assert b"hidden" not in node.requests[0][2].SerializeToString()


def test_an_unfinished_dry_run_does_not_say_that_nothing_changes(node, weave, file):
    node.answers["npc", "DryRun"] = npc_pb2.DryRunResponse(is_incomplete=True)

    done = weave("policy", "dry-run", str(file))

    assert (done.status, done.out) == (2, "")
