"""Writes suggestions as YAML. PyYAML would lose the comments."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from weave_cli.record import words
from weave_cli.record.selectors import Selector
from weave_cli.record.suggestion import Block, Pods, Rule, Suggestion

# So `kubectl apply` replaces no policy that a person has written.
_PREFIX = "suggested-"
_LONGEST_NAME = 230
_PLAIN = re.compile(r"[a-z][a-z0-9./-]*")
_NOT_TEXT = frozenset({"y", "n", "yes", "no", "on", "off", "true", "false", "null"})


def documents(suggestions: Sequence[Suggestion]) -> Iterator[str]:
    """The lines of all policies."""
    names = Counter(each.workload.name for each in suggestions)
    for each in suggestions:
        own = each.workload
        name = f"{_PREFIX}{own.name[:_LONGEST_NAME].strip('-.')}"
        name += f".{own.controller.lower()}" if names[own.name] > 1 else ""
        yield "---"
        yield comment(
            f"{own.controller} {own}{'' if each.is_running else ', which has no pod now'}"
        )
        yield from map(comment, each.remarks)
        yield from ("apiVersion: networking.k8s.io/v1", "kind: NetworkPolicy", "metadata:")
        yield from (f"  name: {_text(name)}", f"  namespace: {_text(own.namespace)}", "spec:")
        if unusual := each.selector.unusual_keys:
            yield f"  {comment(f'Check that a new release keeps {words.few(unusual)}.')}"
        yield from _indented(_selector("podSelector", each.selector))
        yield "  policyTypes: [Ingress, Egress]"
        for direction, way, rules in (
            ("ingress", "from", each.ingress),
            ("egress", "to", each.egress),
        ):
            yield (
                f"  {direction}:"
                if rules
                else f"  {direction}: []  {comment('Nothing is needed.')}"
            )
            for rule in rules:
                yield from _indented(rule_lines(rule, way, own.namespace), 4)


def rule_lines(rule: Rule, way: str, namespace: str) -> Iterator[str]:
    """An entry of `ingress` or `egress`. `way` is `from` or `to`."""
    if rule.links:
        count = words.counted(sum(link.connections for link in rule.links), "connection")
        last = words.moment(max(link.last for link in rule.links))
        yield comment(f"{rule.who}: {count}, last at {last}")
    else:
        yield comment(f"{rule.who}: no lookup is recorded, but a new pod may need it")
    yield f"- {way}:"
    for peer in rule.peers:
        lines = list(_peer(peer, namespace))
        first = next(at for at, line in enumerate(lines) if not line.startswith("#"))
        yield from (f"    {'- ' if at == first else '  '}{line}" for at, line in enumerate(lines))
    yield "  ports:"
    for protocol, number in sorted(rule.ports, key=lambda port: port[::-1]):
        name = protocol if protocol.isalpha() else _text(protocol)
        yield f"    - {{protocol: {name}, port: {number:d}}}"


def comment(text: str) -> str:
    """One line, whatever the text is."""
    return f"# {re.sub(r'[^ -~]', '?', text)}"


def _peer(peer: Pods | Block, namespace: str) -> Iterator[str]:
    if isinstance(peer, Block):
        exceptions = f", except: [{', '.join(map(_text, peer.exceptions))}]" * bool(peer.exceptions)
        yield f"ipBlock: {{cidr: {_text(peer.cidr)}{exceptions}}}"
        return
    if peer.namespace != namespace:
        name = "kubernetes.io/metadata.name", peer.namespace
        yield from _selector("namespaceSelector", Selector((name,)))
    yield from _selector("podSelector", peer.selector)


def _selector(field: str, selector: Selector) -> Iterator[str]:
    if selector.also:
        others = words.few(selector.also, lambda each: f"{each.controller} {each}")
        yield comment(f"This selector also matches {others}.")
    wanted = [(key, "Exists") for key in selector.present]
    wanted += [(key, "DoesNotExist") for key in selector.absent]
    if not selector.labels and not selector.present:
        yield comment("The pods have no stable label. Give them one, and select by it.")
    yield f"{field}:" if selector.labels or wanted else f"{field}: {{}}"
    if selector.labels:
        yield "  matchLabels:"
        yield from (f"    {_text(key)}: {_text(value)}" for key, value in selector.labels)
    if wanted:
        yield "  matchExpressions:"
        yield from (f"    - {{key: {_text(key)}, operator: {how}}}" for key, how in wanted)


def _indented(lines: Iterable[str], width: int = 2) -> Iterator[str]:
    return (" " * width + line for line in lines)


def _text(value: str) -> str:
    is_plain = _PLAIN.fullmatch(value) or re.fullmatch(r"[\d.]+/\d+", value)
    return value if is_plain and value not in _NOT_TEXT else json.dumps(value)
