"""Turns the answer of `verify` into text."""

from __future__ import annotations

from weave.diagnosis.v1.diagnosis_pb2 import VerifyResponse
from weave_cli.console.text import printable


def printed(answer: VerifyResponse) -> tuple[str, int]:
    """Returns the text, and the exit status: 1 for a difference."""
    parts = _number(answer.interfaces, "interface"), _number(answer.other_nodes, "other node")
    lines = answer.differences or [f"no difference: {' of pods, '.join(parts)}"]
    return "\n".join(map(printable, lines)), int(bool(answer.differences))


def _number(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"
