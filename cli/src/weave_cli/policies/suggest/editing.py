"""Changes a file of policies, and keeps each byte that the change is not about.

libyaml tells where each value stands. The libraries that load and dump with comments also change
the layout of other lines, and move or lose the comments beside an entry that comes or goes.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import yaml

from weave_cli.console.failure import Unusable
from weave_cli.policies.kubernetes_yaml import MARK, Reader, decode
from weave_cli.policies.suggest import policy_text
from weave_cli.policies.suggest.drafts import Draft
from weave_cli.policies.suggest.policies import CLUSTER, PLAIN, Path, Policy
from weave_cli.policies.suggest.suggestion import Suggestion

# Comments before the marker of the first document are about the whole file.
_HEAD = re.compile(r"([ \t]*(#.*|\r)?\n)*(?=---)")
_COMMENT = re.compile(r"(?:^|(?<=\s))#[^\r\n]*")


class _Edit(NamedTuple):
    start: int
    end: int
    text: str = ""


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
        found = self._objects(self._text)
        self.policies = [self._policy(raw, node, namespace, e) for raw, node, e in found]
        seen = set()
        for policy, (_, node, _) in zip(self.policies, found, strict=True):
            if str(policy) in seen and not policy.is_for_one_call:
                raise self._error(node, f"a second {policy} would replace the first")
            seen.add(str(policy))

    def changed(self, suggestion: Suggestion) -> bytes:
        """The file after a suggestion that has begun with its policies."""
        drafts, text = suggestion.drafts[: len(self.policies)], self._text
        first, last = suggestion.text(CLUSTER), suggestion.text(PLAIN)
        if not first and not last and not any(each.added or each.removed for each in drafts):
            return (self._mark + text).encode(self._encoding)
        text += self._newline * (bool(text) and not text.endswith("\n"))
        text = self._edited(
            text, lambda t, at, node: _adding(t, node, drafts[at], suggestion.notes[at])
        )
        if any(each.removed for each in drafts):
            text = self._edited(text, lambda t, at, node: _removing(t, node, drafts[at]))
        for draft, (raw, node, _) in zip(drafts, self._objects(text), strict=True):
            if raw != draft.result():
                raise self._error(node, "this command cannot change a policy with this layout")
        # The names must be open before a NetworkPolicy closes egress.
        at = head.end() if (head := _HEAD.match(text)) else 0
        first += "---\n" * bool(first and not text.startswith("---", at))
        first, last = (each.replace("\n", self._newline) for each in (first, last))
        text = f"{text[:at]}{first}{text[at:]}{last}"
        return (self._mark + text).encode(self._encoding)

    def _edited(self, text: str, edit: Callable[[str, int, Any], Iterator[_Edit]]) -> str:
        nodes = enumerate(node for _, node, _ in self._objects(text))
        edits = [each for at, node in nodes for each in edit(text, at, node)]
        parts, done = list[str](), 0
        for start, end, new in sorted(edits, key=lambda each: each[:2]):
            parts += text[done:start], new.replace("\n", self._newline)
            done = max(done, end)
        return "".join([*parts, text[done:]])

    def _objects(self, text: str) -> list[tuple[Any, Any, bool]]:
        """Each policy with its node, and whether its document has no alias."""
        try:
            values = list(Reader().documents(text))
            # Then a position in bytes is also one in characters.
            nodes = list(yaml.compose_all(re.sub(r"[^\0-~]", "x", text), yaml.CSafeLoader))
        except (ValueError, yaml.YAMLError) as error:
            raise Unusable(f"{self._name}: {' '.join(str(error).split())}") from error
        has_alias = "&" in text and "*" in text
        return [
            (*each, is_plain)
            for value, node in zip(values, nodes, strict=True)
            for is_plain in [not has_alias or _is_tree(node, set())]
            for each in self._policies(value, node)
        ]

    def _policies(self, value: Any, node: Any) -> Iterator[tuple[Any, Any]]:
        if value is None:
            return
        if not isinstance(value, dict) or not isinstance(value.get("kind"), str):
            raise self._error(node, "this is no Kubernetes object, because it has no kind")
        keys = [key for key, _ in node.value] if isinstance(node, yaml.MappingNode) else []
        for at, key in enumerate(keys):
            if key.value in (each.value for each in keys[:at]):
                raise self._error(key, f"a second `{key.value}`; a line with --- may be missing")
        if value["kind"] in (PLAIN, CLUSTER):
            yield value, node
        elif isinstance(value.get("items"), list):
            for at, item in enumerate(value["items"]):
                yield from self._policies(item, _nearest(node, ("items", at)))

    def _policy(self, raw: Any, node: Any, namespace: str, is_editable: bool) -> Policy:
        try:
            return Policy(raw, namespace, is_editable=is_editable)
        except ValueError as error:
            steps = re.findall(r"\w+", str(error).partition(" - at ")[2])
            steps += re.findall(r"unknown field `(.*?)`", str(error))
            path = tuple(int(each) if each.isdecimal() else each for each in steps)
            raise self._error(_nearest(node, path, as_key=True), str(error)) from error

    def _error(self, node: Any, text: str) -> Unusable:
        return Unusable(f"{self._name}: line {node.start_mark.line + 1}: {text}")


def _is_tree(node: Any, seen: set[int]) -> bool:
    """An alias is the same node as its anchor, so a change of one would change both."""
    is_new = id(node) not in seen
    seen.add(id(node))
    return is_new and all(_is_tree(each, seen) for each in _children(node))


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
    """The start of the line with the dash of an entry, and the column of the dash."""
    start = entry.start_mark.index
    while True:
        start = text.rfind("\n", 0, start) + 1
        if found := re.compile(r" *-").match(text, start):
            return start, found.end() - start - 1
        start -= 1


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
