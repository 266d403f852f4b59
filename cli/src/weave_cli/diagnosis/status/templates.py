"""Templates for `weave report -f`, in the language of Go's text/template, as in Weave Net.

Known are fields, texts, `$`, `|`, `json`, `len`, `eq`, `not`, `if`, `range`, `with`, `else`, `end`,
comments, and `{{-` and `-}}`, which remove white space.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from weave_cli.console.failure import Unusable

_ACTION = re.compile(r"(\s*\{\{-\s|\{\{)(.*?)(\s-\}\}\s*|\}\})", re.DOTALL)
_WORD = re.compile(r'"(?:\\.|[^"\\])*"|[^\s"]+')
_FUNCTIONS: dict[str, Callable[..., Any]] = {
    "eq": lambda one, *others: one in others,
    "json": lambda value: json.dumps(value, ensure_ascii=False),
    "len": len,
    "not": lambda value: not value,
}
_BLOCKS = ("if", "range", "with")


@dataclass(frozen=True, slots=True)
class _Block:
    """A part with a body: `if`, `range` or `with`. `otherwise` follows `else`."""

    kind: str
    expression: str
    body: Sequence[_Part]
    otherwise: Sequence[_Part]


@dataclass(frozen=True, slots=True)
class _Value:
    expression: str


_Part = str | _Value | _Block


def render(template: str, report: Any) -> str:
    """The template with the values of the report. Raises Unusable for a mistake in the template."""
    parts, end = _read(_tokens(template))
    if end:
        raise Unusable(f"-f: {{{{{end}}}}} has no beginning")
    return "".join(_render(parts, report, report))


def _tokens(template: str) -> Iterator[str | _Value]:
    position = 0
    for action in _ACTION.finditer(template):
        yield template[position : action.start()]
        yield _Value(action[2].strip())
        position = action.end()
    yield template[position:]


def _read(tokens: Iterator[str | _Value]) -> tuple[list[_Part], str]:
    """The parts up to `else` or `end`, and this word. It is empty at the end of the template."""
    parts: list[_Part] = []
    for token in tokens:
        if isinstance(token, str):
            parts.append(token)
            continue
        word, _, rest = token.expression.partition(" ")
        if token.expression in ("else", "end"):
            return parts, word
        if word in _BLOCKS:
            parts.append(_read_block(word, rest, tokens))
        elif not token.expression.startswith("/*"):
            parts.append(token)
    return parts, ""


def _read_block(kind: str, expression: str, tokens: Iterator[str | _Value]) -> _Block:
    body, end = _read(tokens)
    otherwise: list[_Part] = []
    if end == "else":
        otherwise, end = _read(tokens)
    if end != "end":
        raise Unusable(f"-f: {{{{{kind} {expression}}}}} has no {{{{end}}}}")
    return _Block(kind, expression, body, otherwise)


def _render(parts: Sequence[_Part], here: Any, whole: Any) -> Iterator[str]:
    for part in parts:
        match part:
            case str():
                yield part
            case _Value(expression):
                found = _value(expression, here, whole)
                yield found if isinstance(found, str) else json.dumps(found, ensure_ascii=False)
            case _Block(kind, expression, body, otherwise):
                found = _value(expression, here, whole)
                if not found:
                    yield from _render(otherwise, here, whole)
                elif kind == "range":
                    for item in _items(expression, found):
                        yield from _render(body, item, whole)
                else:
                    yield from _render(body, found if kind == "with" else here, whole)


def _items(expression: str, found: Any) -> Sequence[Any]:
    if isinstance(found, dict):
        return [found[key] for key in sorted(found)]
    if isinstance(found, list):
        return found
    raise Unusable(f"-f: range {expression}: this is not a list")


def _value(expression: str, here: Any, whole: Any) -> Any:
    """Each part after `|` is a function that takes the value before it."""
    piped: list[Any] = []
    for stage in re.split(r"\s*\|\s*(?=\w)", expression):
        words = _WORD.findall(stage)
        function = _FUNCTIONS.get(words[0]) if words else None
        values = [_operand(word, here, whole) for word in (words[1:] if function else words)]
        try:
            # Without a function, there is exactly one value.
            piped = [function(*values, *piped)] if function else [_only(*values, *piped)]
        except TypeError as error:
            raise Unusable(f"-f: {{{{{expression}}}}} cannot be evaluated") from error
    return piped[0]


def _only(value: Any) -> Any:
    return value


def _operand(word: str, here: Any, whole: Any) -> Any:
    if word.startswith('"') or re.fullmatch(r"-?\d+|true|false", word):
        return json.loads(word)
    start, dot, path = word.partition(".")
    if start not in ("", "$") or not (start or dot):
        raise Unusable(f"-f: unknown word {word}; see docs/from-weave-net.md")
    found = whole if start else here
    for name in filter(None, path.split(".")):
        if not isinstance(found, dict) or name not in found:
            known = f"; there are {', '.join(found)}" if isinstance(found, dict) else ""
            raise Unusable(f"-f: {word}: there is no field {name}{known}")
        found = found[name]
    return found
