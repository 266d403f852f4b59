"""Documents and source code follow the rules in CONTRIBUTING.md, Language."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from scripts.sentences import sentences

ROOT = Path(__file__).parents[2]
MOST_WORDS = 25
DOCUMENTS = [
    path
    for pattern in ("*.md", "docs/**/*.md", "services/*/README.md", "charts/*/*.md", "proto/*.md")
    for path in sorted(ROOT.glob(pattern))
]
# Words that an earlier text used, and those of the field.
REPLACED = {
    "for ever": "forever",
    "clear packets": "unencrypted packets",
    "out of reach": "unreachable",
    "by TCP": "over TCP",
    "by UDP": "over UDP",
    "by gRPC": "over gRPC",
    "is away": "is down, unreachable or offline",
    "processor time": "CPU time",
}

# Words that no file uses, not even in a name.
AVOIDED = (
    "anew",
    "anybody",
    "errands?",
    "for.good",
    "heirs?",
    "somebody",
    "under.way",
    "whoever",
    "wish",
)


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_sentences_are_short_and_use_the_words_of_the_field(document: Path) -> None:
    found = sentences(document.read_text())

    assert [each for each in found if len(re.findall(r"\S*\w\S*", each)) > MOST_WORDS] == []
    assert [
        f"{each!r}: write {better!r}"
        for each in found
        for worse, better in REPLACED.items()
        if re.search(rf"\b{worse}\b", each)
    ] == []


@pytest.mark.slow
def test_no_file_uses_an_avoided_word() -> None:
    pattern = rf"(\b|_)({'|'.join(AVOIDED)})(\b|_)"
    others = [":!CONTRIBUTING.md", f":!{Path(__file__).relative_to(ROOT)}"]

    found = subprocess.run(
        ["git", "grep", "-nIiE", pattern, "--", *others],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )

    assert (found.stdout, found.stderr) == ("", "")


def test_sentences_end_at_punctuation_and_at_items() -> None:
    text = "One. Two:\n- three\n- [four](far/away.md)\n\n```sh\nfive\n```\n| six | seven |"

    assert [each for each in sentences(text) if each] == [
        "One.",
        "Two:",
        "- three",
        "- [four]",
        "six",
        "seven",
    ]
