"""The release notes: one section of CHANGELOG.md."""

from __future__ import annotations

import re


def release_notes(changelog: str, version: str, *, final: bool = False) -> str:
    """The section of this version. Before the version is released, it is the section Unreleased.

    `final` refuses that. Raises ValueError.
    """
    sections = dict(re.findall(r"^## \[(.+?)\].*\n((?:(?!## ).*\n?)*)", changelog, re.MULTILINE))
    if final and sections.get(version, "").strip() and sections.get("Unreleased", "").strip():
        raise ValueError(f"CHANGELOG.md has text under Unreleased; move it to {version}")
    names = [version] if final else [version, "Unreleased"]
    for name in names:
        if text := sections.get(name, "").strip():
            return f"# weave-net {version}\n\n{text}\n"
    raise ValueError(f"CHANGELOG.md has no text for {' or '.join(names)}")
