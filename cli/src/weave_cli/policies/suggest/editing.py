"""Changes a file of policies, and keeps each byte that the change is not about.

libyaml tells where each value stands. The libraries that load and dump with comments also change
the layout of other lines, and move or lose the comments beside an entry that comes or goes.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache, reduce
from itertools import pairwise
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
    lines_of,
    refuse_line_end,
    tree,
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


class _Document(NamedTuple):
    """`start` counts the lines before it."""

    start: int
    has_alias: bool
    objects: list[Found]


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
            self._documents = self._read()
        except ValueError as error:
            raise Unusable(f"{name}: {printable(str(error))}") from error
        found = [(n, e) for n, document in enumerate(self._documents) for e in document.objects]
        # The document of each policy, and the path in it.
        self._places = [(number, each.path) for number, each in found if each.is_policy]
        self.policies = [
            Policy(each.raw, namespace, is_editable=not self._documents[number].has_alias)
            for number, each in found
            if each.is_policy
        ]
        seen = set()
        for at, policy in enumerate(self.policies):
            if str(policy) in seen and not policy.is_for_one_call:
                raise self._error(at, f"a second {policy} would replace the first")
            if policy.problems:
                raise self._error(at, printable(f"{policy}: {policy.problems[0]}"))
            seen.add(str(policy))
        others = (each.raw for _, each in found if not each.is_policy)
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
        lines = text.split("\n")
        starts = [0, *(each.start for each in self._documents[1:]), len(lines) - 1]
        parts = ["".join(f"{each}\n" for each in lines[a:b]) for a, b in pairwise(starts)]
        changed: defaultdict[int, list[int]] = defaultdict(list)
        for at in (at for at, each in enumerate(drafts) if each.added or each.removed):
            changed[self._places[at][0]].append(at)
        for number, policies in changed.items():
            parts[number] = self._edited(parts[number], policies, suggestion)
        text = "".join(parts)
        # The names must be open before a NetworkPolicy closes egress.
        at = head.end() if (head := _HEAD.match(text)) else 0
        first += "---\n" * bool(first and not text.startswith("---", at))
        first, last = (each.replace("\n", self._newline) for each in (first, last))
        text = f"{text[:at]}{first}{text[at:]}{last}"
        return (self._mark + text).encode(self._encoding)

    def _read(self) -> list[_Document]:
        """Raises ValueError."""
        reader = Reader()
        found = checked(self._name, self._text, reader)
        documents = [_Document(reader.start, reader.has_alias, objects) for _, objects in found]
        for line, key, _ in (each for each in reader.repeated if each[2] == 1):
            raise ValueError(f"line {line}: a second `{key}`; a line with --- may be missing")
        return documents

    def _edited(self, text: str, policies: Sequence[int], suggestion: Suggestion) -> str:
        """One document after the changes of these policies in it."""
        drafts, at = suggestion.drafts, policies[0]
        expected = {e.path: e.raw for e in self._documents[self._places[at][0]].objects}
        expected |= {self._places[each][1]: drafts[each].result() for each in policies}
        try:
            for is_adding in (True, False):
                # A list may have as many keys as items.
                root, step = cache(tree), cache(lambda node, key: _nearest(node, (key,)))
                edits: list[_Edit] = []
                for at in (
                    e for e in policies if (drafts[e].added if is_adding else drafts[e].removed)
                ):
                    node = reduce(step, self._places[at][1], root(text))
                    if is_adding:
                        edits += _adding(text, node, drafts[at], suggestion.notes[at])
                    else:
                        edits += _removing(text, node, drafts[at])
                text = self._applied(text, edits)
            [document] = Reader().documents(text)
            is_right = {each.path: each.raw for each in objects_in(document)} == expected
        except (LookupError, ValueError, Mistake, yaml.YAMLError) as error:
            raise self._error(at, _LAYOUT) from error
        if not is_right:
            raise self._error(policies[0], _LAYOUT)
        return text

    def _applied(self, text: str, edits: Sequence[_Edit]) -> str:
        parts, done = list[str](), 0
        for start, end, new in sorted(edits, key=lambda each: each[:2]):
            parts += text[done:start], new.replace("\n", self._newline)
            done = max(done, end)
        return "".join([*parts, text[done:]])

    def _error(self, at: int, text: str) -> Unusable:
        [line] = lines_of(self._text, [self._places[at]])
        return Unusable(f"{self._name}: line {line}: {text}")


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
            column, inside = entry.start_mark.column, _COMMENT.findall(text, start, end)
            yield _Edit(start, end, "".join(f" {each}\n{' ' * column}" for each in inside))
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
