"""Files that survive a power failure."""

from __future__ import annotations

from pathlib import Path

import pytest

from weave_runtime.filesystem.files import replace_file


def test_replace_file_creates_the_folder_and_replaces_content_and_mode(tmp_path: Path) -> None:
    path = tmp_path / "new" / "file"

    replace_file(path, b"first")
    replace_file(path, b"second", 0o755)

    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"second", 0o755)
    assert list(path.parent.iterdir()) == [path]


def test_replace_file_leaves_nothing_behind_when_it_fails(tmp_path: Path) -> None:
    (tmp_path / "file" / "inner").mkdir(parents=True)

    with pytest.raises(OSError, match="file"):
        replace_file(tmp_path / "file", b"text")

    assert list(tmp_path.iterdir()) == [tmp_path / "file"]
