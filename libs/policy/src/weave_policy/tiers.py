"""Decides one direction of a connection.

Each direction goes through the tiers in order, and the first answer counts:

| tier           | answer                                                                        |
|----------------|-------------------------------------------------------------------------------|
| Admin          | the first rule that matches; Pass leads to the next tier                      |
| NetworkPolicy  | if any policy selects the pod: allowed if one of its rules matches, else not  |
| Baseline       | the first rule that matches                                                   |
| none           | allowed                                                                       |
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol

from weave_policy.policy import Action, Direction, Policy, PolicyRef, Rule, Tier


class Reason(enum.Enum):
    """Why one direction was allowed or denied."""

    RULE = "a rule matches"
    UNKNOWN_POD = "a Deny rule might match, and the pod at the other end is unknown"
    DEFAULT_DENY = "policies select the pod and no rule allows it"
    OWN_NODE = "a node always reaches its pods"
    SAME_POD = "a pod always reaches itself"
    NOT_SELECTED = "no policy decides"


@dataclass(frozen=True, slots=True)
class Judgement:
    """The answer of one direction. `policies` caused it. `rule` counts from 1."""

    direction: Direction
    allowed: bool
    reason: Reason
    policies: tuple[PolicyRef, ...] = ()
    rule: int = 0
    # The domain name by which the rule matches.
    domain: str = ""


class Matcher(Protocol):
    """Compares rules with one direction of a connection."""

    @property
    def direction(self) -> Direction:
        """It is seen from the selected pod."""

    def __call__(self, rule: Rule) -> bool:
        """Tells whether the rule is about the connection."""

    def might(self, rule: Rule) -> bool:
        """Tells whether it would be so for some pod at an address whose pod is unknown."""

    def domain(self, rule: Rule) -> str:
        """Returns a name of the destination that the rule lists. Empty: there is none."""


def judgement(
    policies: Sequence[Policy], matches: Matcher, exemption: Reason | None = None
) -> Judgement:
    """Asks the policies that select a pod and have the direction, in their order.

    `exemption` is the reason why no NetworkPolicy can block this connection.
    """
    direction = matches.direction
    if answer := _first_match(_of_tier(policies, Tier.ADMIN), matches):
        return answer
    if isolating := _of_tier(policies, Tier.NETWORK_POLICY):
        if exemption:
            return Judgement(direction, allowed=True, reason=exemption)
        if answer := _first_match(isolating, matches):
            return answer
        refs = tuple(policy.ref for policy in isolating)
        return Judgement(direction, allowed=False, reason=Reason.DEFAULT_DENY, policies=refs)
    if answer := _first_match(_of_tier(policies, Tier.BASELINE), matches):
        return answer
    return Judgement(direction, allowed=True, reason=Reason.NOT_SELECTED)


def _first_match(policies: Sequence[Policy], matches: Matcher) -> Judgement | None:
    """The answer of the first rule that matches; None where it passes or none matches."""
    direction, might_have_passed = matches.direction, False
    for policy in policies:
        for number, rule in enumerate(policy.rules(direction) or (), 1):
            if not matches(rule):
                if rule.action is Action.DENY and matches.might(rule):
                    return Judgement(direction, False, Reason.UNKNOWN_POD, (policy.ref,), number)
                if rule.action is Action.PASS and policy.tier is Tier.ADMIN:
                    might_have_passed |= matches.might(rule)
                continue
            if rule.action is Action.PASS or (might_have_passed and rule.action is Action.ACCEPT):
                return None
            allowed = rule.action is Action.ACCEPT
            domain = matches.domain(rule)
            return Judgement(direction, allowed, Reason.RULE, (policy.ref,), number, domain)
    return None


def _of_tier(policies: Iterable[Policy], tier: Tier) -> list[Policy]:
    return [policy for policy in policies if policy.tier is tier]
