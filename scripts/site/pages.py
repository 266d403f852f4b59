"""Turns Markdown files of the repository into pages of the site.

In a page, links lead to other pages. The text of a link to any other file stays as plain text.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Iterator
from pathlib import Path

_LINK = re.compile(r"\[((?:[^\[\]]|\[[^\]]*\])*)\]\((?!https?:|#)([^)#\s]*)(#[^)]*)?\)")
_ITEM = re.compile(r"( *)([-*]|\d+\.) +")
# A line that starts with another number is part of a sentence.
_FIRST = ("-", "*", "1.")
_OTHER_PAGES = {
    "README.md": "index.md",
    "CONTRIBUTING.md": "contributing.md",
    "tests/README.md": "tests.md",
    "SECURITY.md": "report-a-vulnerability.md",
    "CHANGELOG.md": "changelog.md",
    "charts/weave-net/README.md": "chart.md",
    "examples/README.md": "examples.md",
    "proto/README.md": "reference/interfaces.md",
    "proto/weave": "reference/interfaces.md",
}


def pages(root: Path) -> Iterator[tuple[str, str]]:
    """Yield the place and the text of each page that is a file of the repository."""
    sources = [root / name for name in _OTHER_PAGES if name.endswith(".md")]
    for source in sorted(
        [*sources, *root.glob("docs/**/*.md"), *root.glob("services/*/README.md")]
    ):
        name = str(source.relative_to(root))
        place = page_of(name)
        if place is None:
            raise ValueError(f"{name} has no page")

        def target(path: str, name: str = name, place: str = place) -> str | None:
            return _link(root, name, place, path)

        yield place, nest_lists(relink(source.read_text(), target))


def page_of(name: str) -> str | None:
    """The page that shows a file or folder of the repository."""
    if name in _OTHER_PAGES:
        return _OTHER_PAGES[name]
    if name.startswith("docs/"):
        return name.removeprefix("docs/")
    if found := re.fullmatch(r"services/([\w-]+)/README\.md", name):
        return f"services/{found[1]}.md"
    if found := re.fullmatch(r"proto/weave/(\w+)/.*", name):
        return f"reference/interfaces/{found[1]}.md"
    return None


def relink(text: str, target: Callable[[str], str | None]) -> str:
    """The text with the new target of each link, or without the link where there is none."""

    def replace(link: re.Match[str]) -> str:
        found = target(link[2])
        return link[1] if found is None else f"[{link[1]}]({found}{link[3] or ''})"

    return _LINK.sub(replace, text)


def _link(root: Path, name: str, place: str, path: str) -> str | None:
    linked = posixpath.normpath(posixpath.join(posixpath.dirname(name), path))
    if not (root / linked).exists():
        # MkDocs finds that it leads nowhere.
        return path
    page = page_of("docs/adr/README.md" if linked == "docs/adr" else linked)
    return page and posixpath.relpath(page, posixpath.dirname(place) or ".")


def nest_lists(text: str) -> str:
    """The text with four spaces for each level of a list. An item gets an empty line before it,
    unless it follows the text of another item.

    Python-Markdown needs both. Other programs take the spaces that align with the item's text.
    """
    lines: list[str] = []
    columns: list[int] = []
    in_fence = follows_item = False
    for line in text.splitlines():
        indent = len(line) - len(line.lstrip())
        in_list = bool(columns)
        if not in_fence and line.strip():
            while columns and indent < columns[-1]:
                columns.pop()
        inside = columns[-1] if columns else 0
        shifted = " " * (4 * len(columns)) + line[min(inside, indent) :] if line.strip() else ""
        if line.lstrip().startswith("```"):
            in_fence, follows_item = not in_fence, False
        elif not in_fence and (item := _ITEM.match(line)) and (in_list or item[2] in _FIRST):
            if lines and lines[-1] and not follows_item:
                lines.append("")
            columns.append(item.end())
            follows_item = True
        elif not line.strip():
            follows_item = False
        lines.append(shifted)
    return "\n".join(lines) + "\n"
