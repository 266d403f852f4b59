"""The measured figures. They are printed at once, and all together at the end."""

from __future__ import annotations

noted: list[tuple[str, str]] = []


def note(what: str, value: str) -> None:
    """Stores a figure for the end."""
    noted.append((what, value))
    print(f"e2e: {what}: {value}", flush=True)
