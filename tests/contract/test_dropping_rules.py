"""The source of a rule that drops or rejects has a comment, whichever options it needs.

npc writes its rules without text. tests/kernel/test_rule_comments.py reads those from the kernel.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

SERVICES = Path(__file__).parents[2] / "services"
# A verdict at the end of a rule, or in a map.
BARE = re.compile(r"(?<![\w-])(drop|reject( with (?:(?!comment)[\w -])+)?) *($|[;,}\n])")
NO_RULES = [
    # They read rules and traces.
    ("effects.py", "reject"),
    ("packet_trace.py", "drop"),
    # A line of the log.
    ("reconciler.py", "ended connections that the current rules reject"),
    # It tests the kernel, and matches no packet.
    ("features.py", "type filter hook prerouting priority 0; meta length 0 reject"),
]


def bare_verdicts(source: str) -> Iterator[str]:
    """The strings with a verdict that no comment follows. Docstrings do not count."""
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    # The text before a field of an f-string is no string of its own.
    parts = {part for node in nodes if isinstance(node, ast.JoinedStr) for part in node.values}
    for node in nodes:
        if isinstance(node, ast.Constant | ast.JoinedStr) and node not in docstrings | parts:
            pieces = node.values if isinstance(node, ast.JoinedStr) else [node]
            text = "".join(str(p.value) if isinstance(p, ast.Constant) else "_" for p in pieces)
            if BARE.search(text):
                yield text


def test_no_rule_drops_without_a_comment() -> None:
    """Write the rule with `drop` or `reject` of `weave_router.core.rules.chain`."""
    paths = [path for name in ("router", "host") for path in SERVICES.glob(f"{name}/src/**/*.py")]
    sources = ((path.name, path.read_text()) for path in paths)

    found = [
        (name, text)
        for name, source in sources
        if "drop" in source or "reject" in source
        for text in bare_verdicts(source)
    ]

    assert sorted(found) == sorted(NO_RULES)


@pytest.mark.parametrize(
    ("source", "is_bare"),
    [
        ('"drop"', True),
        ('f"udp dport {port} drop"', True),
        ('f"reject with icmp {kind}"', True),
        ('"ct state vmap { invalid : drop, new : accept }"', True),
        ('"type filter hook input priority 0; policy drop;"', True),
        ("f'{match} drop comment \"{purpose}\"'", False),
        ("f'reject with {answer} comment \"{purpose}\"'", False),
    ],
)
def test_search_finds_each_form_of_a_bare_verdict(source: str, is_bare: bool) -> None:
    assert any(bare_verdicts(f"rule = {source}")) is is_bare
