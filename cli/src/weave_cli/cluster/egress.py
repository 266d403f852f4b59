"""Finds the faults of egress addresses in what all nodes report. No I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from weave_cli.diagnosis.egress import FAILED, REACHED, Entry, by_title, few, holders
from weave_cli.sources.answers import OWN
from weave_kubernetes.answers import Object
from weave_kubernetes.objects import variables

_LACKS = "where the pods leave with the address of the node: an agent is not updated yet"


def is_wanted(daemonset: Object) -> bool:
    """Whether the chart has the value."""
    annotations = daemonset.get("metadata", {}).get("annotations") or {}
    return "weave-net.io/egress" in annotations or "WEAVE_EGRESS" in variables(daemonset)


def faults(nodes: Mapping[str, Sequence[Entry]], *, is_wanted: bool) -> list[str]:
    """`nodes` are those whose router has answered. `is_wanted`: the DaemonSet has the option."""
    entries = by_title(nodes)
    if is_wanted and nodes and not entries:
        return [f"the value egress is unknown to {few(nodes)}, {_LACKS}"]
    found = [f"{title}: {each}" for title, views in entries.items() for each in _of_entry(views)]
    found += (
        f"{title}: the entry is unknown to {few(lacking)}, {_LACKS}"
        for title, views in entries.items()
        if (lacking := nodes.keys() - views.keys())
    )
    return found


def _of_entry(views: Mapping[str, Entry]) -> Iterator[str]:
    without: defaultdict[str, list[str]] = defaultdict(list)
    for node, view in views.items():
        for each in view.gateways:
            if not each.node and not each.no_address:
                without[f"no gateway for IPv{each.family} ({each.reason})"].append(node)
    yield from (f"{text} on {few(nodes)}" for text, nodes in without.items())
    for address, states in holders(views.values()).items():
        # A node that is down keeps its claim, also after the address has moved.
        alive = [node for node, seen in states.items() if seen & {OWN, REACHED}]
        if len(alive) > 1:
            yield f"{address} is on {few(alive)}: remove it from all nodes but one"
        for gateway in alive or states:
            if cut := [n for n, view in views.items() if _fails(view, address, gateway)]:
                yield f"{gateway} has {address}, but is not reached from {few(cut)}"


def _fails(view: Entry, address: str, gateway: str) -> bool:
    listed = view.addresses.get(address, ())
    return any((each.node, each.path) == (gateway, FAILED) for each in listed)
