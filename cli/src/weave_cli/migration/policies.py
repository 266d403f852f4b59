"""Network policies whose effect changes with a migration. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weave_cli.migration import node_verdicts
from weave_cli.migration.objects import joined, names
from weave_cli.migration.old import WEAVE_NET, OldNetwork
from weave_kubernetes.answers import Object
from weave_kubernetes.survey import prefixes
from weave_model.prefix import Prefix, overlap, subtract

_GROUPS = prefixes("224.0.0.0/4")


def changes(
    old: OldNetwork, ranges: Sequence[Prefix], policies: Sequence[Object], nodes: Sequence[Object]
) -> Iterator[str]:
    """One text for each kind of change. It names all policies of that kind."""
    begin = "They begin to block with the install, for old pods too"
    plain = [each for each in policies if each["kind"] == "NetworkPolicy"]
    if tiered := [each for each in policies if each["kind"] != "NetworkPolicy"]:
        yield f"{old.kind} ignores ClusterNetworkPolicies. {begin}: {names(tiered)}."
    if plain and not old.enforces_policies:
        yield f"{old.kind} enforces no policies here. {begin}: {names(plain)}."
    elif old.kind == WEAVE_NET and (named := list(filter(_names_a_port, plain))):
        yield f"Weave Net ignores policies with named ports. {begin}: {names(named)}."
    if unequal := [each for each in plain if _tells_apart(each, old.ranges, ranges)]:
        yield (
            f"An ipBlock treats {joined(ranges)} unlike {joined(old.ranges)}. "
            f"Name both ranges in its cidr or except: {names(unequal)}."
        )
    # Without a tunnel, a node sends from its own address in the old network, too.
    if old.enforces_policies and old.backend != "host-gw":
        yield from node_verdicts.changes(old.ranges, plain, nodes)
    if (
        old.kind == WEAVE_NET
        and old.enforces_policies
        and (wide := list(filter(_has_range, plain)))
    ):
        yield f"Weave Net ignores endPort. For new pods, all ports up to it open: {names(wide)}."
    closing = [each for each in plain if _may_close_own_node(each)]
    if old.kind == WEAVE_NET and old.enforces_policies and closing:
        yield (
            "Weave Net lets each pod reach its own node. From the install on, egress policies "
            "apply to that, too, unless networkPolicy.strictNodeEgress is false. "
            f"Allow what their pods need there, such as the API server or DNS: {names(closing)}."
        )
    if old.kind == WEAVE_NET and plain:
        yield "Weave Net lets all multicast pass. For new pods, ingress rules apply to it."
        if silent := list(filter(_sends_to_no_group, plain)):
            yield (
                "If their pods send multicast, these egress policies need an ipBlock "
                f"with the group: {names(silent)}."
            )


def _rules(policy: Object) -> list[Object]:
    return [*policy["spec"].get("ingress", ()), *policy["spec"].get("egress", ())]


def _blocks(rule: Object) -> list[Prefix]:
    peers = (*rule.get("from", ()), *rule.get("to", ()))
    blocks = [each["ipBlock"] for each in peers if "ipBlock" in each]
    return [
        part
        for block in blocks
        for part in subtract(prefixes(block["cidr"]), prefixes(block.get("except")))
    ]


def _names_a_port(policy: Object) -> bool:
    ports = [each.get("port") for rule in _rules(policy) for each in rule.get("ports", ())]
    return any(isinstance(each, str) for each in ports)


def _has_range(policy: Object) -> bool:
    return any("endPort" in each for rule in _rules(policy) for each in rule.get("ports", ()))


def _tells_apart(policy: Object, old: Sequence[Prefix], new: Sequence[Prefix]) -> bool:
    pairs = [(one, other) for one in old for other in new if one.family is other.family]
    allowed = list(map(_blocks, _rules(policy)))
    return any(overlap(pair, each) and subtract(pair, each) for each in allowed for pair in pairs)


def _may_close_own_node(policy: Object) -> bool:
    spec = policy["spec"]
    is_open = any(not (rule.get("to") or rule.get("ports")) for rule in spec.get("egress", ()))
    return "Egress" in spec.get("policyTypes", ()) and not is_open


def _sends_to_no_group(policy: Object) -> bool:
    rules = policy["spec"].get("egress", ())
    return "Egress" in policy["spec"].get("policyTypes", ()) and not any(
        overlap(_blocks(rule), _GROUPS) or not (rule.get("to") or rule.get("ports"))
        for rule in rules
    )
