"""YAML and JSON with the meaning that kubectl gives them.

PyYAML only parses. Its loaders read `=`, `y`, `1:30` and dates differently, and have no limits.
They also refuse an anchor that is defined again, and give `<<` another priority.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import islice, takewhile
from typing import Any

import yaml

from weave_cli.console.failure import Unusable
lazy from weave_policy.files.schemas import Path

MARK = "\ufeff"
MAX_BYTES = 8 << 20
MAX_VALUES = 500_000
MAX_DEPTH = 100
# libyaml compares each %TAG directive with all before it.
_MAX_TAGS = 100
_TAG = re.compile(r"(?<![^\n\r\x85\u2028\u2029])%TAG[ \t]")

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
# YAML also ends a line at these, but kubectl looks for `---` only after LF.
ODD_LINE_END = "\r(?!\n)|[\x85\u2028\u2029]"
_SPACE = re.compile(r"\s*")
_JSON_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*+"|[][{}]|[^][{}\s,:"]+|\n')
# It checks the syntax, and keeps no object.
_JSON_CHECK = json.JSONDecoder(object_pairs_hook=len, parse_int=len)
# Python converts longer numbers slowly, or not at all.
_LONGEST_INTEGER = 100


def decode(name: str, data: bytes) -> tuple[str, str]:
    """Returns the text of a file, with its byte order mark, and its encoding. Raises Unusable."""
    try:
        reader = yaml.reader.Reader(data)
    except yaml.reader.ReaderError as error:
        if error.encoding == "unicode":
            is_wide = data.startswith((b"\xff\xfe", b"\xfe\xff"))
            before = data.decode("utf-16" if is_wide else "utf-8")[: error.position]
        else:
            before = data[: error.position].decode(error.encoding, "replace")
        place = f"{name}: line {before.count('\n') + 1}: character {error.character:#04x}"
        raise Unusable(f"{place}: {error.reason}; save the file as UTF-8") from error
    return reader.buffer.removesuffix("\0"), reader.encoding


class Reader:
    """The limits hold for all texts that one reader gets. An alias counts like its content."""

    def __init__(self) -> None:
        self._values = self._bytes = 0
        # The deepest level so far in the value that is being read.
        self._deepest = 0
        # Each with its numbers of values, bytes and levels.
        self._anchors: dict[str, tuple[object, int, int, int]] = {}
        # The keys that a mapping has again, each with its line and depth. The last one counts.
        self.repeated: list[tuple[int, str, int]] = []
        # Of the last document: the number of lines before it, and whether it has an alias.
        self.start, self.has_alias = 0, False

    def documents(self, text: str) -> Iterator[object]:
        """Values as JSON has them. Raises ValueError."""
        events = _events(text)
        try:
            for event in events:
                if isinstance(event, yaml.DocumentStartEvent):
                    self.start, self.has_alias = event.start_mark.line, False
                elif isinstance(event, yaml.NodeEvent):
                    self._anchors.clear()
                    yield self._value(event, events, 0)
        except yaml.MarkedYAMLError as error:
            raise ValueError(f"line {error.problem_mark.line + 1}: {error.problem}") from error
        except yaml.YAMLError as error:
            raise ValueError(f"no YAML: {' '.join(str(error).split())}") from error

    def _value(self, event: Any, events: Iterator[Any], depth: int) -> object:
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                raise _error(event, f"no anchor &{event.anchor} ends before its alias")
            value, values, size, levels = self._anchors[event.anchor]
            self._count(event, values, size, depth + levels)
            self.has_alias = True
            return value
        values, size, deepest, self._deepest = self._values, self._bytes, self._deepest, depth
        self._count(event, 1, len(getattr(event, "value", "")), depth)
        if isinstance(event, yaml.ScalarEvent):
            value = _plain(event.value) if event.implicit[0] or event.tag in _TYPED else event.value
        else:
            value = self._collection(event, events, depth + 1)
        if event.anchor:
            counts = self._values - values, self._bytes - size, self._deepest - depth
            self._anchors[event.anchor] = value, *counts
        self._deepest = max(self._deepest, deepest)
        return value

    def _collection(self, event: Any, events: Iterator[Any], depth: int) -> object:
        if isinstance(event, yaml.SequenceStartEvent):
            return [self._value(each, events, depth) for each in _inside(events)]
        found: dict[str, object] = {}
        own = set()
        for inner in _inside(events):
            key, value = self._value(inner, events, depth), self._value(next(events), events, depth)
            if key == "<<":
                for merged in reversed(value) if isinstance(value, list) else [value]:
                    if not isinstance(merged, dict):
                        raise _error(inner, "<< needs a mapping")
                    found |= merged
            elif isinstance(key, str | int | float):
                key = key if isinstance(key, str) else str(key).lower()
                if key in own:
                    self.repeated.append((inner.start_mark.line + 1, key, depth))
                own.add(key)
                found[key] = value
            else:
                raise _error(inner, "a key is not text; if this is a template, render it first")
        return found

    def _count(self, event: Any, values: int, size: int, depth: int) -> None:
        if depth > MAX_DEPTH:
            raise _error(event, f"more than {MAX_DEPTH} levels")
        self._deepest = max(self._deepest, depth)
        self._values += values
        self._bytes += size
        if self._values > MAX_VALUES or self._bytes > MAX_BYTES:
            limit = f"{MAX_VALUES:,} values or {MAX_BYTES >> 20} MiB"
            raise _error(event, f"more than {limit}, with aliases expanded")


def lines_of(text: str, places: Sequence[tuple[int, Path]]) -> list[int]:
    """Returns the line of each path in a document, or of what is nearest to it.

    Documents count from 0. A reader must have taken the text up to the last of them.
    """
    lines = {(at, *path[:end]): 0 for at, path in places for end in range(len(path) + 1)}
    events = _events(text)

    def walk(first: Any, event: Any, path: Path) -> None:
        if path in lines:
            lines[path] = first.start_mark.line + 1
        if isinstance(event, yaml.SequenceStartEvent):
            for at, each in enumerate(_inside(events)):
                walk(each, each, (*path, at))
        elif isinstance(event, yaml.MappingStartEvent):
            for key in _inside(events):
                walk(key, next(events), (*path, getattr(key, "value", "")))

    roots = (each for each in events if isinstance(each, yaml.NodeEvent))
    for at, root in enumerate(islice(roots, max((at + 1 for at, _ in places), default=0))):
        walk(root, root, (at,))
    return [
        next(filter(None, (lines[at, *path[:end]] for end in range(len(path), -1, -1))))
        for at, path in places
    ]


def tree(text: str) -> Any:
    """Returns the nodes of a text with one document and no alias. An anchor may come twice."""

    def node(event: Any) -> Any:
        if not isinstance(event, yaml.CollectionStartEvent):
            return yaml.ScalarNode("", event.value, event.start_mark, event.end_mark)
        inside = []
        while not isinstance(last := next(events), yaml.CollectionEndEvent):
            inside.append(node(last))
        if isinstance(event, yaml.SequenceStartEvent):
            return yaml.SequenceNode("", inside, event.start_mark, last.end_mark, event.flow_style)
        pairs = list(zip(inside[::2], inside[1::2], strict=True))
        return yaml.MappingNode("", pairs, event.start_mark, last.end_mark, event.flow_style)

    # Then a position in bytes is also one in characters.
    events = iter(yaml.parse(re.sub(r"[^\0-~]", "x", text), yaml.CSafeLoader))
    return node(next(each for each in events if isinstance(each, yaml.NodeEvent)))


def refuse_line_end(text: str, pattern: str) -> None:
    """Raises ValueError if the text has a line end that matches."""
    if found := re.search(pattern, text):
        raise ValueError(
            f"line {text.count('\n', 0, found.start()) + 1}: kubectl loses a document after the "
            f"line end {found[0][0]!r}; save the file with LF or CRLF"
        )


def _events(text: str) -> Iterator[Any]:
    """JSON objects may follow each other, as jq prints them. Raises ValueError."""
    start = _after_space(text, 0)
    end = None
    with suppress(ValueError):
        end = _after_space(text, _json_end(text, start)) if text.startswith("{", start) else None
    if end is None or text[end : end + 1] not in ("", "{"):
        refuse_line_end(text, f"({ODD_LINE_END})---")
        for tag in islice(_TAG.finditer(text), _MAX_TAGS, None):
            line = text.count("\n", 0, tag.start()) + 1
            raise ValueError(f"line {line}: more than {_MAX_TAGS} %TAG directives")
        # Only libyaml takes tabs where kubectl does.
        yield from yaml.parse(text, yaml.CSafeLoader)
        return
    start, mark = 0, _mark(0)
    while start < len(text):
        end = _after_space(text, _json_end(text, start)) if start else end
        for token in (each[0] for each in _JSON_TOKEN.finditer(text, start, end)):
            if token == "\n":  # noqa: S105 - no password
                mark = _mark(mark.line + 1)
            else:
                yield _json_event(token, mark)
        start = end


def _json_end(text: str, start: int) -> int:
    try:
        return _JSON_CHECK.raw_decode(text, start)[1]
    except json.JSONDecodeError as error:
        raise ValueError(f"line {error.lineno}: {error.msg}") from error
    except RecursionError as error:
        line = text.count("\n", 0, start) + 1
        raise ValueError(f"line {line}: more than {MAX_DEPTH} levels") from error


def _json_event(token: str, mark: Any) -> Any:
    if token in ("{", "["):
        kind = yaml.MappingStartEvent if token == "{" else yaml.SequenceStartEvent  # noqa: S105
        return kind(None, None, True, mark)
    if token in ("}", "]"):
        return yaml.CollectionEndEvent()
    is_text = token.startswith('"')
    return yaml.ScalarEvent(
        None, None, (not is_text,), json.loads(token) if is_text else token, mark
    )


def _mark(line: int) -> Any:
    return yaml.Mark("", 0, line, 0, None, None)


def _after_space(text: str, at: int) -> int:
    return found.end() if (found := _SPACE.match(text, at)) else at


def _inside(events: Iterator[Any]) -> Iterator[Any]:
    """The first event of each entry of a collection. The caller takes the further ones."""
    return takewhile(lambda each: not isinstance(each, yaml.CollectionEndEvent), events)


@lru_cache(4096)
def _plain(text: str) -> object:
    """The value of a scalar without quotes."""
    if text in _WORDS:
        return _WORDS[text]
    digits = text[0] + text[1:].replace("_", "")
    if len(digits) < _LONGEST_INTEGER and (_INTEGER.fullmatch(digits) or _OCTAL.fullmatch(digits)):
        return int(digits, 8 if _OCTAL.fullmatch(digits) else 0)
    if not _FLOAT.fullmatch(digits) or not math.isfinite(value := float(digits)):
        return text
    # kubectl sends 80.0 as 80.
    return int(value) if value.is_integer() else value


def _error(event: Any, text: str) -> ValueError:
    return ValueError(f"line {event.start_mark.line + 1}: {text}")
