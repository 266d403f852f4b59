"""Writes policies as YAML. The text follows from the object alone, also each comment."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from weave_cli.policies.record.facts import Object
from weave_cli.policies.suggest.needs import API_TITLE, NODES_TITLE
from weave_cli.policies.suggest.policies import WAYS, Block
from weave_cli.policies.suggest.rules import NewRule, Raw
from weave_cli.policies.suggest.selectors import Selector

# The API server keeps no comments. Each line of this annotation has the first CIDR and the first
# port of a rule, and then its title.
TITLES = "policy.weave-net.io/addresses"
NO_RULE = "# Nothing was recorded."
_ANYONE = "All addresses, but for the exceptions."
_AGES = {
    NODES_TITLE: "A new node is not listed: use --nodes.",
    API_TITLE: "A new control plane is not listed: use --control-plane.",
    "": "Only these addresses are allowed.",
}
_CHANGES = "Its addresses may change: use --names."
# The comments above rules that this module writes.
GENERATED = re.compile(
    "|".join(f"# (.+\\. )?{re.escape(each)}" for each in (*_AGES.values(), _CHANGES, _ANYONE))
    + f"|# ({NODES_TITLE}|{API_TITLE})\\.|# [\\d,]+ connections?, last at .*"
)
_ORDER = (
    *("apiVersion", "kind", "metadata", "name", "namespace", "labels", "annotations", "spec"),
    *("tier", "priority", "subject", "namespaceSelector", "podSelector", "policyTypes"),
    *("ingress", "egress", "action", "from", "to", "ports", "protocols", "protocol", "port"),
    *("matchLabels", "matchExpressions", "start"),
)
# Their values take one line, if it is short.
_INLINE = ("namespaceSelector", "podSelector", "ipBlock", "policyTypes", "ports", "protocols")
_WIDTH = 90
_PLAIN = re.compile(r"[A-Za-z][A-Za-z0-9./_-]*|[\d.]+/\d+")
_NOT_TEXT = frozenset({"y", "n", "yes", "no", "on", "off", "true", "false", "null"})


def document(raw: Object, notes: Mapping[tuple[str, int], str] | None = None) -> Iterator[str]:
    """The lines of a policy. `notes` are further comments, by direction and position."""
    spec, titles = dict(raw.get("spec") or {}), titles_of(raw)
    rules = {each: spec.pop(each, None) or [] for each in WAYS}
    yield "---"
    selector = spec.get("subject", {}).get("pods", spec).get("podSelector")
    if selector == {}:
        yield comment("It selects all pods, also those of a new workload.")
    elif selector and (doubt := Selector(tuple(sorted(_labels(selector)))).doubt):
        yield comment(doubt)
    yield from _block({**raw, "spec": spec})
    for direction, listed in rules.items():
        if listed:
            yield f"  {direction}:"
        elif direction.title() in spec.get("policyTypes", ()):
            yield f"  {direction}: []{f'  {NO_RULE}' * bool(selector)}"
        for at, rule in enumerate(listed):
            note = (notes or {}).get((direction, at), "")
            yield from indented(rule_lines(NewRule(rule, titles.get(_key(rule), "")), note), 4)


def rule_lines(rule: NewRule, note: str = "") -> Iterator[str]:
    """An entry of `ingress` or `egress`, with its comments."""
    yield from map(comment, filter(None, [_caption(rule), note]))
    yield from _entry(_block(rule.raw))


def keep_titles(raw: Raw, rules: Iterable[NewRule]) -> None:
    """Adds those of these rules to the annotation of their policy."""
    if new := {_key(each.raw): each.title for each in rules if each.title}:
        lines = (f"{key} {title}\n" for key, title in (new | titles_of(raw)).items())
        raw["metadata"].setdefault("annotations", {})[TITLES] = "".join(sorted(lines))


def titles_of(raw: Object) -> dict[str, str]:
    """What the annotation has."""
    text = (raw["metadata"].get("annotations") or {}).get(TITLES) or ""
    return dict(re.findall(r"(?m)^(\S+ \S+) (.+)$", text))


def subnets(raw: Object, title: str) -> Iterator[Block]:
    """Those in the rules with this title, without single addresses."""
    titles = titles_of(raw)
    for rule in (e for direction in WAYS for e in (raw.get("spec") or {}).get(direction) or ()):
        if titles.get(_key(rule)) == title:
            yield from (block for block in _blocks(rule) if not block.is_single)


def comment(text: str) -> str:
    """One line, whatever the text is."""
    return f"# {re.sub(r'[^ -~]', '?', text)}"


def indented(lines: Iterable[str], width: int = 2) -> Iterator[str]:
    """Each with more spaces."""
    return (" " * width + line for line in lines)


def inline(value: Any) -> str:
    """A value in flow style."""
    if isinstance(value, dict):
        return f"{{{', '.join(f'{inline(key)}: {inline(value[key])}' for key in _keys(value))}}}"
    if isinstance(value, list):
        return f"[{', '.join(map(inline, value))}]"
    if isinstance(value, str) and _PLAIN.fullmatch(value) and value.lower() not in _NOT_TEXT:
        return value
    text = json.dumps(value, ensure_ascii=False)
    return re.sub(r"[^ -~]", lambda found: f"\\U{ord(found[0]):08x}", text)


def _caption(rule: NewRule) -> str:
    blocks, title = _blocks(rule.raw), rule.title and f"{rule.title}."
    if any(block.is_single for block in blocks):
        return f"{title} {_AGES.get(rule.title, _CHANGES)}".strip()
    return _ANYONE if any(not block.network.prefixlen for block in blocks) else title


def _blocks(rule: Object) -> list[Block]:
    peers = rule.get("from") or rule.get("to") or ()
    return [Block.of(peer["ipBlock"]["cidr"]) for peer in peers if peer.get("ipBlock")]


def _key(rule: Object) -> str:
    blocks, ports = _blocks(rule), rule.get("ports")
    return f"{blocks[0].network} {ports[0].get('port')}" if blocks and ports else ""


def _labels(selector: Object) -> Iterable[tuple[str, str]]:
    return dict(selector.get("matchLabels") or {}).items()


def _block(mapping: Object) -> Iterator[str]:
    for key in _keys(mapping):
        value, start = mapping[key], f"{inline(key)}:"
        if key == TITLES and re.fullmatch(r"([!-~][ -~]*\n)+", value):
            yield from (f"{start} |", *indented(value.splitlines()))
        elif not (value and isinstance(value, dict | list)):
            yield f"{start} {inline(value)}"
        elif key in _INLINE and len(text := inline(value)) <= _WIDTH:
            yield f"{start} {text}"
        elif isinstance(value, dict):
            yield from (start, *indented(_block(value)))
        else:
            yield start
            for each in value:
                is_peer = key in WAYS.values() and each
                yield from indented(_entry(_block(each) if is_peer else [inline(each)]))


def _entry(lines: Iterable[str]) -> Iterator[str]:
    first, *rest = list(lines) or ["{}"]
    yield from (f"- {first}", *indented(rest))


def _keys(mapping: Object) -> list[str]:
    return sorted(mapping, key=lambda key: (_ORDER.index(key) if key in _ORDER else 99, key))
