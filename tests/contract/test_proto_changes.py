"""`make lint` finds changes of the interfaces that break clients of the last release."""

from __future__ import annotations

from pathlib import Path

import pytest

from scripts.compatibility import protos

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


def breaks(folder: Path, changed: str) -> list[str]:
    for name, text in (("old", BEFORE), ("new", changed)):
        file = folder / name / "proto/weave/toy/v1/toy.proto"
        file.parent.mkdir(parents=True)
        file.write_text(text)
    return list(protos.breaks(folder / "old", folder / "new"))


@pytest.mark.slow
def test_check_accepts_additions_and_reserved_removals(tmp_path: Path) -> None:
    changed = BEFORE
    for old, new in (
        ("string name = 1;", "string name = 1;\n    string more = 4;"),
        ("reserved 3;", "reserved 2, 3;"),
        ("    uint32 port = 2;\n", ""),
        ("STATE_READY = 1;", "STATE_READY = 1;\n  STATE_BROKEN = 2;"),
        ("message ListRequest {}", "message ListRequest { string name = 1; }"),
    ):
        assert old in changed
        changed = changed.replace(old, new, 1)

    assert breaks(tmp_path, changed) == []


@pytest.mark.slow
@pytest.mark.parametrize(("old", "new", "found"), CHANGES, ids=[found for _, _, found in CHANGES])
def test_check_names_a_breaking_change(tmp_path: Path, old: str, new: str, found: str) -> None:
    assert breaks(tmp_path, BEFORE.replace(old, new, 1)) == [found]
