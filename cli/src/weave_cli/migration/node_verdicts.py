"""Ingress rules that judge nodes differently after a migration. No I/O.

In the old network, a node reaches the pods of other nodes from an address of the pod CIDR, which
no object of the API names. npc knows a node by the addresses of its Node instead. Egress rules
see the same address of a node in both networks.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from weave_kubernetes.answers import Object
from weave_kubernetes.objects import addresses, full_name
from weave_kubernetes.survey import prefixes
from weave_model.prefix import Prefix, coalesce, overlap, subtract

_CLIENTS = "nodes and their pods with hostNetwork, such as an API server that calls a webhook"


class _Block(NamedTuple):
    cidr: Prefix
    excepted: tuple[Prefix, ...]

    def matches(self, node: Sequence[Prefix]) -> bool:
        return overlap([self.cidr], node) and not overlap(self.excepted, node)


def changes(
    old: Sequence[Prefix], policies: Sequence[Object], nodes: Sequence[Object]
) -> Iterator[str]:
    """One text for each edit that keeps a verdict. It names all rules that need it."""
    # The InternalIP comes first.
    known = [(*addresses(each, "InternalIP"), *addresses(each, "ExternalIP")) for each in nodes]
    places = defaultdict(list)
    for cidr in old:
        by_node = [own for all_ in known if (own := [a for a in all_ if a.family is cidr.family])]
        for policy in policies:
            for number, rule in enumerate(_ingress(policy), 1):
                if text := _change(cidr, _blocks(rule), by_node):
                    places[text].append(f"{full_name(policy)}, ingress rule {number}")
    for text, rules in places.items():
        yield f"{text} Nodes that join later need the same. Edit {'; '.join(rules)}."


def _change(old: Prefix, blocks: Sequence[_Block], nodes: Sequence[Sequence[Prefix]]) -> str:
    admitted = [part for each in blocks for part in subtract([each.cidr], each.excepted)]
    if overlap([old], admitted):
        lost = [node[0] for node in nodes if not any(each.matches(node) for each in blocks)]
        now = "may admit" if subtract([old], admitted) else "admits"
        return (
            f"An ipBlock in {old} {now} {_CLIENTS}. For new pods it does not. "
            f"To keep them, leave it and add an ipBlock for each of {_listed(lost)}."
            if lost
            else ""
        )
    edits = []
    for block in blocks:
        matched = filter(block.matches, nodes)
        if gained := [next(filter(block.cidr.contains, node)) for node in matched]:
            edits.append(
                f"add {_listed(gained)} to the except of {block.cidr}"
                # The API server refuses an except that is as large as its cidr.
                if subtract([block.cidr], gained)
                else f"remove the ipBlock {block.cidr} (and its rule, if no other peer is left)"
            )
    return (
        f"No ipBlock has {old}, so a rule refuses {_CLIENTS}. For new pods it admits them, and "
        f"the clients of a NodePort with them. To keep them out, {' and '.join(edits)}."
        if edits
        else ""
    )


def _ingress(policy: Object) -> Sequence[Object]:
    spec = policy["spec"]
    return (
        list(spec.get("ingress", ())) if "Ingress" in spec.get("policyTypes", ["Ingress"]) else []
    )


def _blocks(rule: Object) -> list[_Block]:
    given = [each["ipBlock"] for each in rule.get("from", ()) if "ipBlock" in each]
    return [
        _Block(cidr, prefixes(each.get("except")))
        for each in given
        for cidr in prefixes(each["cidr"])
    ]


def _listed(hosts: Iterable[Prefix]) -> str:
    return ", ".join(map(str, coalesce(hosts)))
