"""Makes text that pods or peers have chosen safe for logs and terminals."""

from __future__ import annotations


def printable(value: object) -> str:
    """Returns the text of a value, with `?` for each control character."""
    text = str(value)
    return text if text.isprintable() else "".join(c if c.isprintable() else "?" for c in text)
