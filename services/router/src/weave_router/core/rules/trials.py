"""Rules that carry the label of `weave_model.trials` from one node to another.

Each first packet that leaves a node passes them, just before npc judges and counts it. The tag only
counts if it comes from another node, which has passed the packet through the same rules. So no pod
can hide a connection, and neither can a client outside.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from weave_model.prefix import Family
from weave_model.trials import LABEL, TAG
from weave_router.core.rules.chain import Chain, PortChange
from weave_router.core.rules.expressions import HEADER, PODS, PROBE_PODS, hook
from weave_router.core.rules.options import RulesetOptions

# For the first packets of the router's own pods, before each other chain that translates.
OF_PROBE_PODS = f"iifname {PROBE_PODS} ct label set {LABEL}"
_BEFORE_NPC = -2
# The end of the flow label. Newer kernels silently refuse the three bytes that nft writes for all.
_FIELD = {Family.IPV4: "ip id", Family.IPV6: "@nh,16,16"}


def chains(options: RulesetOptions) -> Iterator[Chain]:
    """Only npc needs them, which runs on Kubernetes."""
    if not options.is_plain_host:
        # If no rule may change a packet, no rule believes a tag either.
        yield Chain("tagging", [PortChange(rule) for each in Family for rule in _rules(each)])
        # The other node may track what this one does not, such as fragments above a pod's limit.
        unknown = f"ct state invalid,untracked iifname {PODS} goto tagging"
        first = ["ct state new goto tagging", unknown]
        yield Chain("tags", first, hook("filter", "postrouting", _BEFORE_NPC))


def without_labels(body: str) -> str:
    """The text of the table for a kernel that lacks labels, and so runs no npc."""
    return re.sub(rf"(?m)^.*\bct label (set )?{LABEL}\b.*\n", "", body)


def _rules(family: Family) -> Iterator[str]:
    ip, field = HEADER[family], _FIELD[family]
    is_tagged = f"meta nfproto ipv{family} {field} {TAG}"
    from_node = f"{is_tagged} iifname != {PODS} fib saddr type != local"
    for theirs in ("remote", "peers"):
        yield f"{from_node} {ip} saddr @{theirs}{family} ct label set {LABEL} accept"
    for ours in ("universe", "peers"):
        yield f"ct label {LABEL} {ip} daddr @{ours}{family} {field} set {TAG} accept"
    # A near value would be that of the sender's next datagram, and mix up their fragments.
    yield f"{is_tagged} {field} set {TAG ^ 0x8000}"
