"""`make lint` finds changes of the interfaces that break clients of the last release."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from scripts import proto_changes

BEFORE = """syntax = "proto3";
package weave.toy.v1;
service Toy {
  rpc List(ListRequest) returns (ListResponse);
  rpc Watch(ListRequest) returns (stream ListResponse);
}
message ListRequest {}
message ListResponse {
  message Item {
    reserved 3;
    string name = 1;
    uint32 port = 2;
  }
  repeated Item items = 1;
  oneof event {
    string started = 2;
    string ended = 4;
  }
  State state = 5;
}
enum State {
  STATE_UNSPECIFIED = 0;
  STATE_READY = 1;
}
"""
ITEM = "weave.toy.v1.ListResponse.Item"

# What is replaced, by what, and the text about it.
CHANGES = [
    (
        "  rpc List(ListRequest) returns (ListResponse);\n",
        "",
        "weave.toy.v1.Toy/List was removed",
    ),
    (
        "(stream ListResponse)",
        "(ListResponse)",
        "weave.toy.v1.Toy/Watch: server streaming was True, and is False",
    ),
    ("    uint32 port = 2;\n", "", f"{ITEM}.port was removed: add `reserved 2;`"),
    ("uint32 port", "uint64 port", f"{ITEM}.port was uint32, and is uint64"),
    ("string name", "repeated string name", f"{ITEM}.name was string, and is repeated string"),
    ("string name", "string title", f"{ITEM}.name: its number 1 belongs to title now"),
    (
        "reserved 3;",
        "string late = 3;",
        f"{ITEM}.late has the number 3, which was reserved",
    ),
    (
        "    string ended = 4;\n  }\n",
        "  }\n  string ended = 4;\n",
        "weave.toy.v1.ListResponse.ended was string in oneof event, and is string",
    ),
    (
        "  STATE_READY = 1;\n",
        "",
        "weave.toy.v1.State: STATE_READY was removed: add `reserved 1;`",
    ),
    (
        "STATE_READY",
        "STATE_DONE",
        "weave.toy.v1.State: STATE_READY is called STATE_DONE now",
    ),
]


class Repository:
    """A temporary git repository with one interface."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.file = root / "proto" / "weave" / "toy" / "v1" / "toy.proto"
        self.file.parent.mkdir(parents=True)
        self.file.write_text(BEFORE)
        self.git("init", "--quiet")
        self.commit()

    def commit(self) -> None:
        self.git("add", ".")
        identity = ("-c", "user.name=a", "-c", "user.email=a@example.org")
        self.git(*identity, "commit", "--quiet", "--message=first")

    def git(self, *argv: str) -> None:
        subprocess.run(["git", *argv], cwd=self.root, check=True)

    def change(self, old: str, new: str) -> None:
        assert old in self.file.read_text()
        self.file.write_text(self.file.read_text().replace(old, new, 1))


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    return Repository(tmp_path)


def test_check_says_that_there_is_no_release(
    repository: Repository, capsys: pytest.CaptureFixture[str]
) -> None:
    repository.change("  rpc List(ListRequest) returns (ListResponse);\n", "")

    assert proto_changes.main(repository.root) == 0
    assert capsys.readouterr().out == "interfaces: no release to compare with\n"


def test_check_finds_a_release_in_the_changelog_if_there_are_no_tags(
    repository: Repository,
) -> None:
    (repository.root / "CHANGELOG.md").write_text("## [0.1.0] - 2026-01-01\n")
    repository.commit()
    repository.change("  rpc List(ListRequest) returns (ListResponse);\n", "")
    repository.commit()

    assert proto_changes.main(repository.root) == 1


def test_check_accepts_additions_and_reserved_removals(
    repository: Repository, capsys: pytest.CaptureFixture[str]
) -> None:
    repository.git("tag", "v0.1.0")
    repository.change("string name = 1;", "string name = 1;\n    string more = 4;")
    repository.change("reserved 3;", "reserved 2, 3;")
    repository.change("    uint32 port = 2;\n", "")
    repository.change("STATE_READY = 1;", "STATE_READY = 1;\n  STATE_BROKEN = 2;")
    repository.change("message ListRequest {}", "message ListRequest { string name = 1; }")

    assert proto_changes.main(repository.root) == 0
    assert capsys.readouterr().out == "interfaces: compatible with v0.1.0\n"


@pytest.mark.parametrize(("old", "new", "found"), CHANGES, ids=[found for _, _, found in CHANGES])
def test_check_names_a_breaking_change(
    repository: Repository, capsys: pytest.CaptureFixture[str], old: str, new: str, found: str
) -> None:
    repository.git("tag", "v0.1.0")
    repository.change(old, new)

    assert proto_changes.main(repository.root) == 1
    assert capsys.readouterr().err == f"breaks clients of v0.1.0: {found}\n"
