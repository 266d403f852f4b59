"""Network policies whose effect changes with a migration. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weave_cli.migration import node_verdicts
from weave_kubernetes.answers import Object
from weave_kubernetes.objects import joined, names
from weave_kubernetes.old_networks.form import Settings, Sight
from weave_kubernetes.old_networks.policy_rules import BEGIN_TO_BLOCK, blocks, rules
from weave_model.prefix import Prefix, overlap, subtract


def changes(name: str, old: Settings, sight: Sight, tiered: Sequence[Object]) -> Iterator[str]:
    """One text for each kind of change. It names all policies of that kind."""
    plain, ranges = sight.policies, sight.new_ranges
    if tiered and not old.enforces_cluster_policies:
        yield f"{name} ignores ClusterNetworkPolicies. {BEGIN_TO_BLOCK}: {names(tiered)}."
    if plain and not old.enforces_policies:
        yield f"{name} enforces no policies here. {BEGIN_TO_BLOCK}: {names(plain)}."
    if unequal := [each for each in plain if _tells_apart(each, old.ranges, ranges)]:
        yield (
            f"An ipBlock treats {joined(ranges)} unlike {joined(old.ranges)}. "
            f"Name both ranges in its cidr or except: {names(unequal)}."
        )
    if old.enforces_policies and old.nodes_have_pod_address:
        yield from node_verdicts.changes(old.ranges, plain, sight.nodes)


def _tells_apart(policy: Object, old: Sequence[Prefix], new: Sequence[Prefix]) -> bool:
    pairs = [(one, other) for one in old for other in new if one.family is other.family]
    allowed = list(map(blocks, rules(policy)))
    return any(overlap(pair, each) and subtract(pair, each) for each in allowed for pair in pairs)
