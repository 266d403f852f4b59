"""Directories that the users of services cannot enter."""

from __future__ import annotations

import tempfile
from pathlib import Path

from weave_lab import interpreter


def test_covers_contain_the_outermost_closed_directory() -> None:
    # Not tmp_path of pytest: its parent directory is already closed.
    with tempfile.TemporaryDirectory(prefix="weave-") as home:
        inner = Path(home) / "closed"
        inner.mkdir(mode=0o700)
        wanted = [inner / "lib", Path(home) / "bin"]

        assert interpreter.covers(wanted) == {home: [str(path) for path in wanted]}


def test_covers_are_empty_for_open_directories() -> None:
    assert interpreter.covers([Path("/usr/lib"), Path("/usr/bin")]) == {}


def test_covers_skip_paths_inside_needed_directories() -> None:
    folders = interpreter.needed_folders()

    assert not [a for a in folders for b in folders if b in a.parents]


def test_namespace_package_counts_as_installed(tmp_path, monkeypatch):
    """The wheel has `weave` in this form."""
    (tmp_path / "without_init").mkdir()
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(interpreter, "PACKAGES", ["without_init"])

    assert tmp_path.resolve() / "without_init" in interpreter.needed_folders()
