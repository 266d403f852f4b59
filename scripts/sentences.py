"""Prints random sentences of documents and logs of an earlier commit, each with the most similar
sentence of today:

    python -m scripts.sentences COMMIT [SEED]
"""

from __future__ import annotations

import difflib
import random
import re
import subprocess
import sys

SAMPLE = 20
# An item of a list, a row or a cell of a table, and a heading each begin a sentence.
_BREAK = re.compile(r"\n\s*\n|\n(?=\s*(?:[-*#]|\d+\.) )|\|")
_LOGGED = re.compile(r'\blog\.(?:info|warning|error)\(\s*"([^"]+)"')
# Shorter ones are mostly names and headings.
_FEWEST_WORDS = 5


def sentences(text: str) -> list[str]:
    """The sentences of a text in Markdown, without code blocks and targets of links."""
    without_code = re.sub(r"```.*?```", "\n\n", text, flags=re.DOTALL)
    without_targets = re.sub(r"\]\([^)]*\)", "]", without_code)
    parts = [" ".join(part.split()) for part in _BREAK.split(without_targets)]
    return [found for part in parts for found in re.split(r"(?<=[.!?:;])(?:\*\*)?\s+", part)]


def main(commit: str, seed: str = "1") -> None:
    """Raises CalledProcessError if git does not know the commit."""
    before, now = _of_commit(commit), _of_commit("HEAD")
    print(f"seed {seed}: {SAMPLE} of {len(before)} sentences of {commit}")
    for number, old in enumerate(random.Random(seed).sample(before, SAMPLE), 1):
        similar = difflib.get_close_matches(old, now, n=1, cutoff=0.5)
        print(f"{number:2}. before: {old}\n    now:    {similar[0] if similar else '(none)'}")


def _of_commit(commit: str) -> list[str]:
    documents = _text(commit, "README.md", "docs/*.md")
    found = [*sentences(documents), *_LOGGED.findall(_text(commit, "*/src/*.py"))]
    return sorted({each for each in found if len(each.split()) >= _FEWEST_WORDS})


def _text(commit: str, *paths: str) -> str:
    command = ["git", "grep", "-h", "", commit, "--", *paths]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    main(*sys.argv[1:])
