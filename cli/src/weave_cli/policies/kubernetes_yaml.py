"""YAML with the meaning that kubectl gives it.

PyYAML only parses. Its loaders read `=`, `y`, `1:30` and dates differently, and have no limits.
They also refuse an anchor that is defined again, and give `<<` another priority.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from typing import Any

import yaml

from weave_cli.console.failure import Unusable

MARK = "\ufeff"
MAX_BYTES = 8 << 20
MAX_VALUES = 500_000
MAX_DEPTH = 100

_WORDS = {
    spelling: value
    for value, words in {True: "y yes on true", False: "n no off false", None: "~ null"}.items()
    for word in words.split()
    for spelling in (word, word.title(), word.upper())
} | {"": None}
_OCTAL = re.compile(r"[-+]?0[0-7]+")
_INTEGER = re.compile(r"[-+]?(0|[1-9][0-9]*|0x[0-9a-f]+|0o[0-7]+|0b[01]+)", re.IGNORECASE)
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")
_TYPED = {f"tag:yaml.org,2002:{name}" for name in ("int", "float", "bool", "null")}


def decode(name: str, data: bytes) -> tuple[str, str]:
    """Returns the text of a file, with its byte order mark, and its encoding. Raises Unusable."""
    try:
        reader = yaml.reader.Reader(data)
    except yaml.reader.ReaderError as error:
        place = f"{name}: position {error.position}: character {error.character:#04x}"
        raise Unusable(f"{place}: {error.reason}; save the file as UTF-8") from error
    return reader.buffer.removesuffix("\0"), reader.encoding


class Reader:
    """The limits hold for all texts that one reader gets. An alias counts like its content."""

    def __init__(self) -> None:
        self._values = self._bytes = 0
        self._anchors: dict[str, tuple[object, int, int]] = {}

    def documents(self, text: str) -> Iterator[object]:
        """Values as JSON has them. Raises ValueError."""
        # Only libyaml takes tabs where kubectl does.
        events = yaml.parse(text, yaml.CSafeLoader)
        try:
            for event in events:
                if isinstance(event, yaml.NodeEvent):
                    self._anchors.clear()
                    yield self._value(event, events, 0)
        except yaml.MarkedYAMLError as error:
            raise ValueError(f"line {error.problem_mark.line + 1}: {error.problem}") from error
        except yaml.YAMLError as error:
            raise ValueError(f"no YAML: {' '.join(str(error).split())}") from error

    def _value(self, event: Any, events: Iterator[Any], depth: int) -> object:
        if depth > MAX_DEPTH:
            raise _error(event, f"more than {MAX_DEPTH} levels")
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                raise _error(event, f"no anchor &{event.anchor} ends before its alias")
            value, values, size = self._anchors[event.anchor]
            self._count(event, values, size)
            return value
        values, size = self._values, self._bytes
        self._count(event, 1, len(getattr(event, "value", "")))
        if isinstance(event, yaml.ScalarEvent):
            value = _plain(event.value) if event.implicit[0] or event.tag in _TYPED else event.value
        else:
            items = []
            while not isinstance(inner := next(events), yaml.CollectionEndEvent):
                items.append(self._value(inner, events, depth + 1))
            value = items if isinstance(event, yaml.SequenceStartEvent) else _mapping(event, items)
        if event.anchor:
            self._anchors[event.anchor] = value, self._values - values, self._bytes - size
        return value

    def _count(self, event: Any, values: int, size: int) -> None:
        self._values += values
        self._bytes += size
        if self._values > MAX_VALUES or self._bytes > MAX_BYTES:
            limit = f"{MAX_VALUES:,} values or {MAX_BYTES >> 20} MiB"
            raise _error(event, f"more than {limit}, with aliases expanded")


def number(text: str) -> float:
    """kubectl sends 80.0 as 80."""
    value = float(text)
    return int(value) if value.is_integer() else value


def _plain(text: str) -> object:
    """The value of a scalar without quotes."""
    if text in _WORDS:
        return _WORDS[text]
    digits = text[0] + text[1:].replace("_", "")
    if _INTEGER.fullmatch(digits) or _OCTAL.fullmatch(digits):
        return int(digits, 8 if _OCTAL.fullmatch(digits) else 0)
    return number(digits) if _FLOAT.fullmatch(digits) and math.isfinite(float(digits)) else text


def _mapping(event: Any, items: list[object]) -> dict[str, object]:
    found: dict[str, object] = {}
    for key, value in zip(items[::2], items[1::2], strict=True):
        if key == "<<":
            for merged in reversed(value) if isinstance(value, list) else [value]:
                if not isinstance(merged, dict):
                    raise _error(event, "<< needs a mapping")
                found |= merged
        elif isinstance(key, str | int | float):
            found[key if isinstance(key, str) else str(key).lower()] = value
        else:
            raise _error(event, "a key is not text; if this is a template, render it first")
    return found


def _error(event: Any, text: str) -> ValueError:
    return ValueError(f"line {event.start_mark.line + 1}: {text}")
