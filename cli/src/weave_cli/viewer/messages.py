"""What plugin and viewer send each other: lines of JSON, one question on each connection."""

from __future__ import annotations

import msgspec

PORT = 6793
# `policy dry-run` sends its policies along.
MAX_QUESTION_BYTES = 4 << 20


class Question(msgspec.Struct):
    """The words of `weave` for the node with this address. `timeout_s` 0: no limit."""

    host: str
    words: list[str]
    stdin: str = ""
    timeout_s: int = 0


class Part(msgspec.Struct, omit_defaults=True):
    """A piece of the command's output. The last one has the exit status."""

    out: str = ""
    err: str = ""
    status: int | None = None


def line(message: Question | Part) -> bytes:
    """The bytes for the connection."""
    return msgspec.json.encode(message) + b"\n"
