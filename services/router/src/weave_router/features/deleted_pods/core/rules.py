"""The routes and rules for the unused addresses of this node's blocks.

No rule sees a packet that meets an `unreachable` route. So these addresses have a route to a
gateway that does not exist, and the rules refuse what takes it. A live pod that has lost its route
takes it, too. So only an address in the set of deleted pods gets a reset, and any other an ICMP
error, which ends no connection.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from weave_model.prefix import Family, Prefix, format_address, subtract
from weave_router.core import naming
from weave_router.core.planner import routes
from weave_router.core.planner.inputs import Inputs, Share
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain, reject, when
from weave_router.core.rules.expressions import HEADER, hook
from weave_router.core.rules.options import Addition, RulesetOptions
from weave_router.core.state import Route

# The feature fills them. Their flag keeps them out of the plan.
SETS = {f: f"deleted{f}" for f in Family}
_AFTER_DNAT = -90
_DELETED = "the pod with this address was deleted"


def share(inputs: Inputs) -> Share:
    """The rules and the routes."""
    rest = frozenset(_route(each, inputs) for each in _unused(inputs))
    return Share(addition, rest_routes=rest)


def addition(options: RulesetOptions) -> Addition:
    """All rules."""
    unused = [
        f"rt {HEADER[f]} nexthop {format_address(f, gateway.address)} goto no_pod"
        for f, gateway in naming.NOWHERE.items()
    ]
    no_pod = [
        *(f"{HEADER[f]} daddr @{name} jump no_pod_any_more" for f, name in SETS.items()),
        reject("", "icmpx host-unreachable", "no pod with this address has a route"),
    ]
    deleted = [
        # A hidden host sends no TCP to pods.
        *when(options.exposed, reject("meta l4proto tcp", "tcp reset", _DELETED)),
        # A socket ignores the other errors unless it asks for them.
        reject("meta l4proto udp", "icmpx port-unreachable", _DELETED),
    ]
    return Addition(
        "deleted pods",
        {Anchor.GUARD_FWD_FIRST: [f'oifname "{naming.BRIDGE}" jump unused']},
        [
            Chain("no_pod_any_more", deleted),
            Chain("no_pod", no_pod),
            Chain("unused", unused),
            Chain("unused_out", unused, hook("filter", "output", _AFTER_DNAT)),
        ],
        {name: f"type ipv{f}_addr; flags timeout" for f, name in SETS.items()},
    )


def _unused(inputs: Inputs) -> Iterator[Prefix]:
    """The node's blocks without Services and networks of the host. No part may have the place of
    another route: that of a pod, or the `unreachable` route behind all."""
    for view in (inputs.rings or {}).values():
        own = [block.prefix for block in view.blocks if block.owner == inputs.options.name]
        others = [*inputs.services, *routes.host_networks(inputs, view.universe)]
        behind = subtract([view.universe], inputs.services)
        yield from _below(subtract(own, others), behind)


def _below(parts: Iterable[Prefix], taken: list[Prefix]) -> Iterator[Prefix]:
    for part in parts:
        smaller = part.halves() if part in taken and not part.is_host else (part,)
        yield from (each for each in smaller if not each.is_host)


def _route(destination: Prefix, inputs: Inputs) -> Route:
    family = destination.family
    return Route(
        destination,
        link=naming.BRIDGE,
        gateway=naming.NOWHERE[family],
        onlink=True,
        source=next((each for each in inputs.overlay or () if each.family is family), None),
    )
