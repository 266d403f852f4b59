"""Changes a file of policies, and keeps each byte that the change is not about.

libyaml tells where each value stands. The libraries that load and dump with comments also change
the layout of other lines, and move or lose the comments beside an entry that comes or goes.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cache, reduce
from typing import Any, NamedTuple

import yaml

from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import warn
from weave_cli.console.text import printable
from weave_cli.policies.kubernetes_yaml import (
    MARK,
    ODD_LINE_END,
    Reader,
    decode,
    nodes,
    refuse_line_end,
)
from weave_cli.policies.policy_files import checked
from weave_cli.policies.record import words
from weave_cli.policies.suggest import policy_text
from weave_cli.policies.suggest.drafts import Draft
from weave_cli.policies.suggest.policies import CLUSTER, PLAIN, Path, Policy
from weave_cli.policies.suggest.suggestion import Suggestion
from weave_policy.files.manifests import Found, Mistake, objects_in

# Comments before the marker of the first document are about the whole file.
_HEAD = re.compile(r"([ \t]*([#%].*|\r)?\n)*+(?=---)")
_LAYOUT = "this command cannot change a policy with this layout"
_DASH = re.compile(r" *-")
_COMMENT = re.compile(r"(?:^|(?<=\s))#[^\r\n]*")


class _Edit(NamedTuple):
    start: int
    end: int
    text: str = ""


class _Place(NamedTuple):
    """A policy in a text. `is_plain`: its document has no alias."""

    raw: Any
    node: Any
    is_plain: bool


class PolicyFile:
    """`namespace` is for policies without one. Methods raise Unusable, and name the line."""

    def __init__(self, name: str, data: bytes, namespace: str) -> None:
        self._name = name
        text, self._encoding = decode(name, data)
        self._text = text.removeprefix(MARK)
        self._mark = MARK if text.startswith(MARK) else ""
        self._newline = "\r\n" if "\r\n" in self._text else "\n"
        if self._text.lstrip().startswith("{"):
            raise Unusable(f"{name}: line 1: this is JSON, and --update changes only YAML")
        try:
            refuse_line_end(self._text, ODD_LINE_END)
            objects = self._objects()
        except ValueError as error:
            raise Unusable(f"{name}: {printable(str(error))}") from error
        self._places = _places(self._text, objects)
        self.policies = [Policy(e.raw, namespace, is_editable=e.is_plain) for e in self._places]
        seen = set()
        for at, policy in enumerate(self.policies):
            if str(policy) in seen and not policy.is_for_one_call:
                raise self._error(at, f"a second {policy} would replace the first")
            if policy.problems:
                raise self._error(at, printable(f"{policy}: {policy.problems[0]}"))
            seen.add(str(policy))
        others = (each.raw for found in objects for each in found if not each.is_policy)
        if kinds := {f"{each['kind']} ({each.get('apiVersion')})": None for each in others}:
            text = f"these are no policies of weave-net, and stay: {words.few(list(kinds))}"
            warn(printable(f"note: {name}: {text}"))

    def changed(self, suggestion: Suggestion) -> bytes:
        """The file after a suggestion that has begun with its policies."""
        drafts, text = suggestion.drafts[: len(self.policies)], self._text
        first, last = suggestion.text(CLUSTER), suggestion.text(PLAIN)
        if not first and not last and not any(each.added or each.removed for each in drafts):
            return (self._mark + text).encode(self._encoding)
        text += self._newline * (bool(text) and not text.endswith("\n"))
        places, notes = self._places, suggestion.notes
        if added := [at for at, each in enumerate(drafts) if each.added]:
            text, places = self._edited(
                text, added, lambda t, at: _adding(t, self._places[at].node, drafts[at], notes[at])
            )
        if pruned := [at for at, each in enumerate(drafts) if each.removed]:
            before = places
            text, places = self._edited(
                text, pruned, lambda t, at: _removing(t, before[at].node, drafts[at])
            )
        for at, draft in enumerate(drafts):
            if places[at].raw != draft.result():
                raise self._error(at, _LAYOUT)
        # The names must be open before a NetworkPolicy closes egress.
        at = head.end() if (head := _HEAD.match(text)) else 0
        first += "---\n" * bool(first and not text.startswith("---", at))
        first, last = (each.replace("\n", self._newline) for each in (first, last))
        text = f"{text[:at]}{first}{text[at:]}{last}"
        return (self._mark + text).encode(self._encoding)

    def _objects(self) -> list[list[Found]]:
        """Those of each document. Raises ValueError."""
        reader = Reader()
        objects = [found for _, found in checked(self._name, self._text, reader)]
        for line, key, _ in (each for each in reader.repeated if each[2] == 1):
            raise ValueError(f"line {line}: a second `{key}`; a line with --- may be missing")
        return objects

    def _edited(
        self, text: str, numbers: Sequence[int], edit: Callable[[str, int], Iterator[_Edit]]
    ) -> tuple[str, list[_Place]]:
        """The text after the edits of these policies, and all policies in it."""
        edits: list[_Edit] = []
        for at in numbers:
            try:
                edits += edit(text, at)
            except (LookupError, ValueError) as error:
                raise self._error(at, _LAYOUT) from error
        parts, done = list[str](), 0
        for start, end, new in sorted(edits, key=lambda each: each[:2]):
            parts += text[done:start], new.replace("\n", self._newline)
            done = max(done, end)
        text, objects = "".join([*parts, text[done:]]), list[list[Found]]()
        try:
            for document in Reader().documents(text):
                objects.append([] if document is None else list(objects_in(document)))
        except (ValueError, Mistake) as error:
            count = sum(each.is_policy for found in objects for each in found)
            at = next((each for each in numbers if each >= count), numbers[-1])
            raise self._error(at, f"{_LAYOUT}; its result would have, in {error}") from error
        if len(places := _places(text, objects)) != len(self._places):
            raise self._error(numbers[0], _LAYOUT)
        return text, places

    def _error(self, at: int, text: str) -> Unusable:
        return Unusable(f"{self._name}: line {self._places[at].node.start_mark.line + 1}: {text}")


def _places(text: str, objects: Sequence[Sequence[Found]]) -> list[_Place]:
    # A list may have as many keys as items.
    places, step, has_alias = [], cache(lambda node, key: _nearest(node, (key,))), "*" in text
    for root, found in zip(nodes(text), objects, strict=True):
        is_plain = not has_alias or _is_tree(root)
        places += [
            _Place(e.raw, reduce(step, e.path, root), is_plain) for e in found if e.is_policy
        ]
    return places


def _is_tree(node: Any) -> bool:
    """A change of an anchor's value would also change that of its alias."""
    return node.value is not None and all(map(_is_tree, _children(node)))


def _children(node: Any) -> list[Any]:
    if isinstance(node, yaml.MappingNode):
        return [each for pair in node.value for each in pair]
    return list(node.value) if isinstance(node, yaml.SequenceNode) else []


def _pair(node: Any, step: str | int) -> tuple[Any, Any]:
    """The nodes of a key and its value. Raises LookupError."""
    if isinstance(node, yaml.SequenceNode) and isinstance(step, int):
        return node.value[step], node.value[step]
    pairs = node.value if isinstance(node, yaml.MappingNode) else ()
    return [(key, value) for key, value in pairs if key.value == step][-1]


def _nearest(node: Any, path: Path, *, as_key: bool = False) -> Any:
    key = node
    with suppress(LookupError):
        for step in path:
            key, node = _pair(node, step)
    return key if as_key else node


def _end(node: Any) -> int:
    """That of its last value. A collection in block style also has the comments after it."""
    while _children(node) and not node.flow_style:
        node = _children(node)[-1]
    return int(node.end_mark.index)


def _next_line(text: str, at: int) -> int:
    return text.index("\n", at - 1) + 1


def _dash(text: str, entry: Any) -> tuple[int, int]:
    """The start of the line with the dash of an entry, and the column of the dash.

    Raises LookupError if the dash does not begin a line.
    """
    end = entry.start_mark.index
    while True:
        start = text.rfind("\n", 0, end) + 1
        if found := _DASH.match(text, start):
            return start, found.end() - start - 1
        if not start or text[start:end].partition("#")[0].strip():
            raise LookupError
        end = start - 1


def _lines(lines: Sequence[str], column: int) -> str:
    return "".join(f"{line}\n" for line in policy_text.indented(lines, column))


def _adding(
    text: str, node: Any, draft: Draft, notes: dict[tuple[str, int], str]
) -> Iterator[_Edit]:
    spec = _nearest(node, ("spec",))
    lists: dict[str, tuple[list[Any], list[str]]] = {
        "policyTypes": (draft.new_types, [f"- {each}" for each in draft.new_types])
    }
    for direction, rules in draft.added.items():
        first = len(draft.raw["spec"].get(direction) or ())
        noted = ((e, notes.get((direction, at), "")) for at, e in enumerate(rules, first))
        lines = [line for each in noted for line in policy_text.rule_lines(*each)]
        lists[direction] = [each.raw for each in rules], lines
    # Of two insertions at one place, a further entry must come before a further key.
    keys = {key.value for key, _ in spec.value} if draft.added else set()
    for key, (values, lines) in sorted(lists.items(), key=lambda each: each[0] not in keys):
        if key in keys and values:
            yield _appending(text, spec, key, values, lines)
        elif key not in keys and key in draft.added and spec.flow_style:
            end = _end(spec.value[-1][1])
            yield _Edit(end, end, f", {key}: {policy_text.inline(values)}")
        elif key not in keys and key in draft.added:
            head = f"{key}:" if lines else f"{key}: []  {policy_text.NO_RULE}"
            end, column = _next_line(text, _end(spec)), spec.value[0][0].start_mark.column
            yield _Edit(end, end, _lines([head, *policy_text.indented(lines)], column))
        elif key in draft.added and draft.raw["spec"][key] is None:
            yield _appending(text, spec, key, values, lines)


def _appending(text: str, spec: Any, name: str, values: list[Any], lines: list[str]) -> _Edit:
    key, node = _pair(spec, name)
    start, end, entries = node.start_mark.index, _end(node), _children(node)
    if entries and node.flow_style:
        end = _end(entries[-1])
        return _Edit(end, end, "".join(f", {policy_text.inline(each)}" for each in values))
    if entries:
        end = _next_line(text, end)
        return _Edit(end, end, _lines(lines, _dash(text, entries[-1])[1]))
    if spec.flow_style or not lines:
        return _Edit(start, end, " " * (start == end) + policy_text.inline(values))
    # The value is `[]` or null.
    start, end = text.index(":", _end(key)) + 1, _next_line(text, end)
    kept = [each for each in _COMMENT.findall(text, start, end) if each != policy_text.NO_RULE]
    rest = "\n".join(f"  {each}" for each in kept)
    return _Edit(start, end, f"{rest}\n{_lines(lines, key.start_mark.column + 2)}")


def _removing(text: str, node: Any, draft: Draft) -> Iterator[_Edit]:
    """The comments of people stay, also those inside of an entry."""
    for path in {each[:-1] for each in draft.removed}:
        key, listed = _nearest(node, path, as_key=True), _nearest(node, path)
        kept = [at for at in range(len(listed.value)) if (*path, at) not in draft.removed]
        for at, entry in enumerate(listed.value):
            if (*path, at) not in draft.removed:
                continue
            if not listed.flow_style:
                yield _without_lines(text, entry)
                continue
            start, end = entry.start_mark.index, _end(entry)
            if kept and at > kept[-1]:
                start = _end(listed.value[at - 1])
            elif at + 1 < len(listed.value):
                end = listed.value[at + 1].start_mark.index
            else:
                end = _end(listed) - 1
            margin = " " * entry.start_mark.column
            yield _Edit(
                start, end, "".join(f" {e}\n{margin}" for e in _COMMENT.findall(text, start, end))
            )
        if not kept and not listed.flow_style:
            end = text.index(":", _end(key)) + 1
            yield _Edit(end, end, " []")


def _without_lines(text: str, entry: Any) -> _Edit:
    (start, column), end = _dash(text, entry), _next_line(text, _end(entry))
    inside = _COMMENT.findall(text, start, end)
    while True:
        above = text.rfind("\n", 0, start - 1) + 1
        if not policy_text.GENERATED.fullmatch(text[above:start].strip()):
            return _Edit(start, end, _lines(inside, column))
        start = above
