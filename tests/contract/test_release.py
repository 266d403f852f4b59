"""The files that `make release` builds, without the image."""

from __future__ import annotations

import io
import json
import shutil
import tarfile
from pathlib import Path

import pytest

from scripts.release.archives import checksums, pack_chart, settle_bill
from scripts.release.notes import release_notes
from scripts.release.versions import ROOT, project_version, stale_files

CHANGELOG = """\
# Changelog

## [Unreleased]

### Added

- New.

## [0.2.0] - 2026-01-01

- Older.

## [0.1.0] - 2025-01-01

- Oldest.
"""


def test_files_repeat_the_version_of_the_project() -> None:
    assert [path for path, _ in stale_files()] == []


def test_new_version_is_written_to_all_files(tmp_path: Path) -> None:
    for name in ("charts", "services", "libs", "cli", "lab", "proto"):
        ignored = shutil.ignore_patterns("tests", "*.egg-info", "build", "__pycache__")
        shutil.copytree(ROOT / name, tmp_path / name, ignore=ignored)
    (tmp_path / "VERSION").write_text("7.8.9\n")

    written = dict(stale_files(tmp_path))

    names = {str(path.relative_to(tmp_path)) for path in written}
    assert {"lab/pyproject.toml", "charts/weave-net.yaml"} <= names
    assert 'version = "7.8.9"\n' in written[tmp_path / "lab" / "pyproject.toml"]
    chart = written[tmp_path / "charts" / "weave-net" / "Chart.yaml"]
    assert "\nversion: 7.8.9\nappVersion: 7.8.9\n" in chart
    assert not [path for path, text in written.items() if f'"{project_version()}"' in text]


def test_file_without_a_version_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "VERSION").write_text("7.8.9\n")
    (tmp_path / "lab").mkdir()
    (tmp_path / "lab" / "pyproject.toml").write_text("[project]\n")

    with pytest.raises(ValueError, match=r"pyproject\.toml has no line with a version"):
        list(stale_files(tmp_path))


@pytest.mark.parametrize(
    ("version", "text"),
    [("0.1.0", "- Oldest."), ("0.2.0", "- Older."), ("0.3.0", "### Added\n\n- New.")],
)
def test_release_notes_are_the_section_of_the_version(version: str, text: str) -> None:
    assert release_notes(CHANGELOG, version) == f"# weave-net {version}\n\n{text}\n"


def test_published_version_needs_its_own_section() -> None:
    with pytest.raises(ValueError, match=r"no text for 0\.3\.0"):
        release_notes(CHANGELOG, "0.3.0", final=True)


def test_tag_is_refused_while_changes_are_unreleased():
    changelog = "## [Unreleased]\n- A security fix\n## [1.0.0]\n- The first release\n"

    with pytest.raises(ValueError, match="has text under Unreleased"):
        release_notes(changelog, "1.0.0", final=True)


def test_changelog_has_notes_for_the_version_of_the_project() -> None:
    assert len(release_notes((ROOT / "CHANGELOG.md").read_text(), project_version())) > 100


def test_chart_package_depends_only_on_the_chart_and_the_given_time(tmp_path: Path) -> None:
    copy = tmp_path / "weave-net"
    for name in ("Chart.yaml", "values.yaml", "templates/daemonset.yaml", "tests/test_it.py"):
        (copy / name).parent.mkdir(parents=True, exist_ok=True)
        (copy / name).write_text(name)
    first = pack_chart(copy, 1_000_000_000)
    (copy / "values.yaml").touch()
    (copy / "values.yaml").chmod(0o600)

    assert pack_chart(copy, 1_000_000_000) == first
    with tarfile.open(fileobj=io.BytesIO(first)) as archive:
        assert archive.getnames() == [
            "weave-net/Chart.yaml",
            "weave-net/templates/daemonset.yaml",
            "weave-net/values.yaml",
        ]


def test_bill_of_materials_depends_only_on_its_content() -> None:
    def bill(serial: str, time: str, name: str) -> str:
        content = {"serialNumber": serial, "metadata": {"timestamp": time}, "components": [name]}
        return settle_bill(json.dumps(content), 1_000_000_000)

    one = bill("urn:uuid:1", "2026-01-01", "python3")

    assert json.loads(one)["metadata"]["timestamp"] == "2001-09-09T01:46:40+00:00"
    assert bill("urn:uuid:2", "2026-01-02", "python3") == one
    assert json.loads(bill("", "", "redis"))["serialNumber"] != json.loads(one)["serialNumber"]


def test_checksums_name_each_file(tmp_path: Path) -> None:
    (tmp_path / "b").write_bytes(b"")
    (tmp_path / "a").write_bytes(b"abc")

    assert [line.split("  ")[1] for line in checksums(tmp_path).splitlines()] == ["a", "b"]
    assert checksums(tmp_path).startswith("ba7816bf8f01cfea414140de5dae2223")
