"""The targets of links and names in documents exist."""

from __future__ import annotations

import configparser
import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
# Without this option, git refuses root in the clone of a user.
GIT = ["git", "--git-dir=.git"]
REFERENCE = re.compile(r"`([\w/.-]+\.py)::(\w+)`")
LINK = re.compile(r"\]\((?!https?:)([^)#]+)")
PAGES = sorted([*ROOT.glob("docs/**/*.md"), *ROOT.glob("tests/**/*.md")])
DOCUMENTS = [path for path in PAGES if REFERENCE.search(path.read_text())]


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.name)
def test_tests_named_in_documents_exist(document: Path) -> None:
    named = REFERENCE.findall(document.read_text())

    absent = [
        f"{path}::{name}"
        for path, name in named
        if not (ROOT / path).exists() or f"def {name}(" not in (ROOT / path).read_text()
    ]

    assert named
    assert absent == []


@pytest.mark.parametrize("name", ["mesh-defects.md", "address-defects.md"])
def test_defects_of_weave_net_are_mapped(name: str) -> None:
    assert name in {document.name for document in DOCUMENTS}


@pytest.mark.parametrize(
    "document",
    [
        ROOT / "README.md",
        ROOT / "CONTRIBUTING.md",
        ROOT / "examples" / "README.md",
        ROOT / "proto" / "README.md",
        *PAGES,
        *sorted(ROOT.glob("charts/*/*.md")),
    ],
    ids=lambda path: str(path.relative_to(ROOT)),
)
def test_links_in_documents_have_a_target(document: Path) -> None:
    links = LINK.findall(document.read_text())

    assert [link for link in links if not (document.parent / link).exists()] == []


def test_pages_named_in_code_exist():
    search = [*GIT, "grep", "-ohP", r"(?<![/\w])docs/(adr/\d{4}|[\w/-]+\.md)"]
    named = subprocess.run(search, cwd=ROOT, capture_output=True, text=True, check=True).stdout

    assert {name for name in named.split() if not any(ROOT.glob(f"{name}*"))} == set()


def test_readme_links_each_page_once() -> None:
    links = LINK.findall((ROOT / "README.md").read_text())

    assert sorted({link for link in links if links.count(link) > 1}) == []


def test_picture_of_the_packages_matches_the_import_rules() -> None:
    rules = configparser.ConfigParser()
    rules.read(ROOT / ".importlinter")
    layers = rules["importlinter:contract:layers"]["layers"]

    drawn = (ROOT / "docs" / "pictures" / "imports.svg").read_text()

    rows: dict[int, list[str]] = {}
    for height, name in re.findall(r'y="(\d+)">(weave\w*)</text>', drawn):
        rows.setdefault(int(height), []).append(name)
    assert [" | ".join(row) for _, row in sorted(rows.items())] == layers.split("\n")[1:]


def test_readme_of_the_tests_has_a_row_for_each_folder_of_tests():
    files = subprocess.check_output([*GIT, "ls-files", "tests"], cwd=ROOT, text=True).split()
    folders = {name.split("/")[1] for name in files if name.count("/") > 1}

    table = (ROOT / "tests" / "README.md").read_text().partition("| what it proves |")[2]

    assert set(re.findall(r"(?m)^\| `(\w+)` \|", table.partition("\n\n")[0])) == folders
