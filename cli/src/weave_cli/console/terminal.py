"""All text of the command passes here, because pods and peers choose parts of it."""

from __future__ import annotations

import io
import re
import sys
from typing import TextIO

# Control characters but tab and line feed, those that reverse the direction of writing, and
# surrogates, which no encoding can write.
_CONTROLS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069\ud800-\udfff]")


def harmless(text: str) -> str:
    """The same lines. A value that must stay on one line needs `text.printable`."""
    return _CONTROLS.sub("?", text)


def say(text: str, stream: TextIO | None = None) -> None:
    """Prints lines at once, in any locale."""
    stream = stream or sys.stdout
    if isinstance(stream, io.TextIOWrapper):
        stream.reconfigure(errors="backslashreplace")
    stream.write(harmless(text) + "\n")
    stream.flush()


def warn(text: str) -> None:
    """Prints to the standard error."""
    say(text, sys.stderr)
