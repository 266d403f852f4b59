"""The rules that the map shows for its arrows."""

from __future__ import annotations

from collections import defaultdict

from weave_cli.record import policy_text
from weave_cli.record.facts import Facts
from weave_cli.record.joining import Joined, Link
from weave_cli.record.suggestion import suggest


def rules_by_link(
    joined: Joined, facts: Facts, namespaces: set[str]
) -> defaultdict[Link, list[str]]:
    """The rules of both ends of each link, as YAML."""
    found: defaultdict[Link, list[str]] = defaultdict(list)
    for policy in suggest(joined, facts, *namespaces, with_idle=False):
        own = policy.workload
        for title, way, rules in (
            ("egress", "to", policy.egress),
            ("ingress", "from", policy.ingress),
        ):
            for rule in rules:
                lines = policy_text.rule_lines(rule, way, own.namespace)
                text = "\n".join([policy_text.comment(f"In the {title} of {own}:"), *lines])
                for link in rule.links:
                    found[link].append(text)
    return found
