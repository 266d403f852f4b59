"""Configurations that a runtime reads before ours."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from weave_cni_shim.host.install import Conflist
from weave_cni_shim.host.precedence import Precedence

BRIDGE = {"name": "other", "plugins": [{"type": "bridge"}]}


def write(folder: Path, name: str, content: Any) -> Path:
    path = folder / name
    path.write_text(json.dumps(content))
    return path


@pytest.fixture
def conflist(tmp_path: Path) -> Path:
    return tmp_path / "10-weave.conflist"


@pytest.mark.parametrize("name", ["05-other.conflist", "10-calico.conflist", "00.conf", "1.json"])
def test_precedence_reports_a_file_that_sorts_first(conflist: Path, name: str) -> None:
    path = write(conflist.parent, name, BRIDGE)

    assert str(path) in Precedence(conflist).why_not_first()


def test_precedence_reports_an_unreadable_file(conflist: Path) -> None:
    """containerd stops reading at such a file."""
    (conflist.parent / "05-broken.conflist").write_text("{")

    assert "05-broken.conflist" in Precedence(conflist).why_not_first()


def test_precedence_reports_another_network_with_our_name(conflist: Path) -> None:
    write(conflist.parent, "05-other.conflist", {"name": "weave", "plugins": [{"type": "bridge"}]})

    assert "05-other.conflist" in Precedence(conflist).why_not_first()


def test_precedence_ignores_directories(conflist: Path) -> None:
    (conflist.parent / "05-old.conf").mkdir()

    assert Precedence(conflist, exclusive=True).why_not_first() == ""
    assert (conflist.parent / "05-old.conf").is_dir()


@pytest.mark.parametrize("name", ["20-other.conflist", "05-other.conflist.bak", "05-readme"])
def test_precedence_ignores_other_files(conflist: Path, name: str) -> None:
    write(conflist.parent, name, BRIDGE)

    assert Precedence(conflist).why_not_first() == ""


@pytest.mark.parametrize(
    "content",
    [
        {"name": "weave", "plugins": [{"type": "weave-net"}, {"type": "sbr"}]},
        {"type": "multus", "delegates": [{"name": "x", "plugins": [{"type": "weave-net"}]}]},
        {"type": "multus-shim", "clusterNetwork": "/host/etc/cni/net.d/10-weave.conflist"},
        {"type": "multus", "clusterNetwork": "weave"},
    ],
)
def test_precedence_ignores_configurations_that_call_us(conflist: Path, content: Any) -> None:
    write(conflist.parent, "00-multus.conf", content)

    assert Precedence(conflist, exclusive=True).why_not_first() == ""


def test_exclusive_renames_other_files_and_restores_them(conflist: Path) -> None:
    paths = [write(conflist.parent, name, BRIDGE) for name in ("05-a.conflist", "06-b.conf")]

    assert Precedence(conflist, exclusive=True).why_not_first() == ""
    assert not any(path.exists() for path in paths)
    Conflist(conflist, "{}").leave()

    assert all(path.exists() for path in paths)


def test_precedence_ignores_a_missing_directory(tmp_path: Path) -> None:
    assert Precedence(tmp_path / "none/10-weave.conflist").why_not_first() == ""
