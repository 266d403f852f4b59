"""The rules that the map shows for its arrows."""

from __future__ import annotations

from collections import defaultdict

from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import Joined, Link
from weave_cli.policies.suggest import policy_text
from weave_cli.policies.suggest.needs import Advisor, Need, Subnets
from weave_cli.policies.suggest.policies import Policies
from weave_cli.policies.suggest.rules import plain_rules
from weave_cli.policies.suggest.workloads import Workloads


def rules_by_link(
    joined: Joined, facts: Facts, namespaces: set[str]
) -> defaultdict[Link, list[str]]:
    """The rules of both ends of each link, as YAML."""
    known = Workloads(joined, facts)
    advisor = Advisor(joined, facts, Policies(known), Subnets())
    found: defaultdict[Link, list[str]] = defaultdict(list)
    for own in (each for each in known if each.namespace in namespaces):
        needs: defaultdict[tuple[str, Link], list[Need]] = defaultdict(list)
        for need in advisor.needs(own):
            if need.link and not need.obstacle:
                needs[need.direction, need.link].append(need)
        for (direction, link), same in needs.items():
            for rule in plain_rules(known, own.namespace, same):
                head = policy_text.comment(f"In the {direction} of {own}:")
                found[link].append("\n".join([head, *policy_text.rule_lines(rule)]))
    return found
