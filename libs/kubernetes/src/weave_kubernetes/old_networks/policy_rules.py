"""Reads the rules of a NetworkPolicy, for the checks before a migration."""

from __future__ import annotations

from weave_model.prefix import Prefix, subtract
lazy from weave_kubernetes.answers import Object
lazy from weave_kubernetes.survey import prefixes

BEGIN_TO_BLOCK = "They begin to block with the install, for old pods too"


def rules(policy: Object) -> list[Object]:
    """Returns those of both directions."""
    return [*policy["spec"].get("ingress", ()), *policy["spec"].get("egress", ())]


def blocks(rule: Object) -> list[Prefix]:
    """Returns the addresses that its ipBlocks allow."""
    peers = (*rule.get("from", ()), *rule.get("to", ()))
    given = [each["ipBlock"] for each in peers if "ipBlock" in each]
    return [
        part
        for block in given
        for part in subtract(prefixes(block["cidr"]), prefixes(block.get("except")))
    ]
