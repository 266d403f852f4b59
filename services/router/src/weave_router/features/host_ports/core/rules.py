"""The host ports of pods. They lead to a pod only while the host has a route to it.

The rules stay when no router runs, also if the pod ends then. Its route goes with its link. `fib`
looks up only the addresses of a packet, so the first packet of a connection has the pod's address
for that moment. `fib` finds no routes at the output hook, so clients on the host have no such test.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from weave_model import host_ports
from weave_model.host_ports import Forward
from weave_model.prefix import Family, Prefix
from weave_router.core.rules.chain import Chain, PortChange
from weave_router.core.rules.expressions import HEADER, PODS
from weave_router.core.rules.options import Addition, RulesetOptions

# Also after kube-proxy, so that a Service at the same address and port keeps its precedence.
_AFTER_PORTMAP = -99


def addition(options: RulesetOptions) -> Addition:
    """All chains. Without host ports there are none."""
    return Addition("host ports", chains=list(_chains(options.forwards)))


def _chains(forwards: Collection[Forward]) -> Iterator[Chain]:
    if not forwards:
        return
    guards = ["fib daddr type local jump published_pods"]
    yield from (Chain(*each) for each in host_ports.chains(forwards, _AFTER_PORTMAP, guards))
    yield Chain("published_pods", [_question(each) for each in sorted(forwards)])
    for family in Family:
        restore = f"{HEADER[family]} daddr set ct original {HEADER[family]} daddr"
        rules = f"fib daddr oifname {PODS} {restore} return", f"{restore} accept"
        yield Chain(f"published_route{family}", list(map(PortChange, rules)))


def _question(forward: Forward) -> PortChange:
    family = Prefix.parse(forward.address).family
    change = f"{HEADER[family]} daddr set {forward.address}"
    return PortChange(f"{host_ports.match(forward)} {change} goto published_route{family}")
